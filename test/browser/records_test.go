//go:build e2e

package browser

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestConsoleRecords: what the console says about the past and about a failure is complete, and stays true.
func TestConsoleRecords(t *testing.T) {
	b := newTab(t, cluster.Options{Workers: 2})
	for _, flow := range []struct {
		name string
		run  func(*tab)
	}{{"audit", auditNames}, {"daemons", workersAreDaemons}, {"incidents", endedIncident}, {"outage", recordedOutage}} {
		t.Run(flow.name, func(t *testing.T) {
			sub := *b
			sub.t = t
			flow.run(&sub)
		})
	}
}

func auditNames(b *tab) {
	allow := []string{"target", "allow", "group", "--no-chap"}
	for n := range 50 {
		allow = append(allow, "--host", fmt.Sprintf("host%d=iqn.2026-12.com.example:%[1]d", n))
	}
	b.admin("volume", "create", "payroll", "--size", "16M")
	b.admin("target", "create", "group")
	b.admin(allow...)
	b.admin("target", "map", "group", "--volume", "payroll", "--lun", "7")
	b.admin("target", "unmap", "group", "--lun", "7")
	b.signInAsAdmin()
	b.open("/audit", "host0,", "host25,", "iqn.2026-12.com.example:49")
	b.open("/audit?volume=payroll", "Unmap volume")
}

// signInAsAdmin creates a user, and signs in with its token.
func (b *tab) signInAsAdmin() {
	token := b.admin("user", "create", "anna", "--role", "admin")
	b.open("/sign-in")
	b.eval(`document.querySelector("input[name=token]").value = %q`, token)
	b.eval(`setTimeout(() => document.querySelector("button[value=token]").click())`)
	b.see("anna (admin)")
}

func workersAreDaemons(b *tab) {
	b.open("/cluster", "worker-1", "worker-2")
	b.open("/machine?name=dev", "worker-1", "worker-2")
}

// endedIncident loses two disks in turn. The first incident keeps its words.
func endedIncident(b *tab) {
	const usable = `/([\d.]+)\s*[GT]iB/.exec(document.querySelector("main tbody").innerText)[1]`
	const oldest = `[...document.querySelectorAll("main tbody tr")].at(-1).textContent.replace(/\d+\s\w+\sago|just now/g, "")`
	first := ""
	for _, daemon := range []string{"chunkserver-1", "chunkserver-2"} {
		b.open("/pools", "default")
		before := b.eval(usable)
		e2e.Must(b.t, b.cl.Kill(daemon))
		b.open("/", "is offline", "ashlar dev start "+daemon+" --dir '"+b.cl.Dir())
		b.open("/pools", "default")
		if b.eval("%s < 1.25 * %s", usable, before) != "true" { // other programs use the file system too
			b.t.Errorf("the usable space has risen from %s to %s", before, b.eval(usable))
		}
		b.open("/incidents", daemon, "ongoing")
		e2e.Must(b.t, b.cl.StartRole(b.t.Context(), daemon))
		b.open("/", "Everything is running")
		b.open("/incidents", daemon)
		b.await(`!/ongoing/i.test(document.querySelector("main tbody").innerText)`)
		if now := b.eval(oldest); first == "" {
			first = now
		} else if now != first {
			b.t.Errorf("the incident %q has become %q", first, now)
		}
	}
}

func recordedOutage(b *tab) {
	e2e.Must(b.t, b.cl.Kill("metaserver-1"))
	began := time.Now()
	b.open("/volumes", "No metadata service is available", "ashlar dev start metaserver-1 --dir '"+b.cl.Dir())
	b.await(`!/systemctl|reaches all machines|does not respond|reinstall/.test(document.body.innerText)`)
	time.Sleep(21*time.Second - time.Since(began)) // a shorter outage counts as a failover
	e2e.Must(b.t, b.cl.StartRole(b.t.Context(), "metaserver-1"))
	b.see("payroll")
	b.open("/incidents", "No metadata service was available")
}
