//go:build e2e

package browser

import (
	"archive/zip"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io/fs"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

func esxHost(n int) string {
	return fmt.Sprintf("iqn.1998-01.com.vmware:esx%02d.dc1.example.com:18273%02[1]d:64", n)
}

// TestConsoleHostGroup attaches 16 hosts to 20 volumes without typing an initiator name.
func TestConsoleHostGroup(t *testing.T) {
	b := newTab(t, cluster.Options{Gateways: 3})
	for n := 1; n <= 20; n++ {
		b.admin("volume", "create", fmt.Sprintf("datastore-%02d", n), "--size", "64M")
	}
	for n := 1; n <= 16; n++ {
		b.discover(esxHost(n))
	}
	b.open("/hosts", esxHost(16))
	b.check("group-refused")
	b.press("Host groups")
	b.press("New host group", esxHost(1), esxHost(16))
	b.fill("Name of the group", "esx")
	b.toggle("Select all")
	b.press("Look again")
	b.check("group-new")
	b.press("Create group", "Host group created")
	b.toggle("Select all")
	b.check("group-volumes")
	b.press("Add volumes", "Volumes added", "0 of 16 connected", "datastore-20")

	b.press("Script for the hosts", "esxcli")
	b.check("group-script")
	b.toggle("Copy")
	b.await(`document.getElementById("copied").textContent === "Copied"`)
	scripts, err := zip.OpenReader(b.downloadAs("button", "Scripts of all hosts", b.t.TempDir(), "scripts.zip"))
	e2e.Must(t, err)
	defer scripts.Close()
	for n := 1; n <= 15; n++ {
		var want struct {
			Text     string
			FileName string `json:"file_name"`
		}
		e2e.Must(t, json.Unmarshal([]byte(b.admin("target", "script", "esx", "--system", "esxi", "--host", esxHost(n), "-o", "json")), &want))
		script, err := fs.ReadFile(scripts, want.FileName)
		if err != nil || string(script) != want.Text {
			t.Fatalf("the download is\n%s\nand the command prints\n%s\n%v", script, want.Text, err)
		}
		for _, portal := range b.cl.Portals {
			b.register(b.logInAs(string(script), portal, esxHost(n)), uint64(n))
		}
	}
	b.press("Go to the group", "15 of 16 connected")
	b.await(`[...document.querySelectorAll("#hosts td:nth-child(4)")].filter((c) => c.textContent.includes("gateway")).length === 15`)
	b.check("group")
	b.press("esx02", "Sessions", "non-optimized")
	b.check("group-host")
	b.press("All hosts", "20 volumes of esx")
	b.check("group-hosts")
	b.press("Host groups", "15 of 16 connected")
	b.check("groups")
	b.open("/", "esx01")
	b.check("group-overview")
	b.open("/bind?name=demo", "Add to esx")
	b.check("group-bind")

	changeHosts(b)
	clearReservation(b)
}

// changeHosts adds a 17th host, renames it, and removes the first one.
func changeHosts(b *tab) {
	const linux = "iqn.1993-08.org.debian:01:7f3a9c2e51b"
	b.discover(linux)
	b.open("/hosts", linux)
	b.open("/target?iqn=esx")
	b.press("Add hosts", linux)
	b.toggle(linux)
	b.check("group-add-host")
	b.press("Add hosts", "Hosts added", "15 of 17 connected")
	b.toggle("Rename a host")
	b.fill("Host to rename", linux[:3])
	b.fill("New name", "kvm01")
	b.press("Rename", "Host renamed", "kvm01 "+linux)
	b.press("Remove esx01", "logged in now: esx01")
	b.check("group-remove-host")
	b.fill("Type", "esx01")
	b.press("Remove", "Host removed", "14 of 16 connected")
}

// clearReservation clears the reservation that the removed host has left.
func clearReservation(b *tab) {
	b.press("datastore-01", "no longer has access", "write exclusive")
	b.check("reservation")
	b.press("Clear reservation", "Registered hosts are logged in now")
	b.check("reservation-clear")
	b.fill("Type the volume name", "datastore-01")
	b.press("Clear", "Reservation cleared")
	b.await(`!document.getElementById("reservation-title")`)
	b.open("/audit?volume=datastore-01", "Clear reservation")
	b.open("/audit", "Read CHAP secrets", "Allow hosts")
	b.check("group-audit")
}

// discover runs a discovery, which the volume "demo" permits to any host.
func (b *tab) discover(host string) {
	h, err := wire.Open(b.t.Context(), b.cl.Portals[0], wire.Login{Initiator: host})
	e2e.Must(b.t, err)
	defer h.Close()
	e2e.Must(b.t, h.Logout())
}

// logInAs opens a session with the target and the secret that a shell script has for a host.
func (b *tab) logInAs(script, portal, host string) *wire.Host {
	target := regexp.MustCompile(`(?m)^target='?([^'\s]+)`).FindStringSubmatch(script)
	chap := regexp.MustCompile(regexp.QuoteMeta(host) + `'?\) user='?(\w+)'? secret='?([\w-]+)`).FindStringSubmatch(script)
	if target == nil || chap == nil {
		b.t.Fatalf("the script has no target, or no secret for %s", host)
	}
	h, err := wire.Open(b.t.Context(), portal, wire.Login{Initiator: host, Target: target[1], User: chap[1], Secret: chap[2]})
	e2e.Must(b.t, err)
	e2e.Must(b.t, h.Ready())
	return h
}

// register registers a session with LUN 0, which the key 1 also reserves. The session then responds to pings until the
// test ends.
func (b *tab) register(h *wire.Host, key uint64) {
	const registerIgnoring, reserve, writeExclusiveRegistrantsOnly = 6, 1, 5
	parameters := make([]byte, 24)
	binary.BigEndian.PutUint64(parameters, key)
	binary.BigEndian.PutUint64(parameters[8:], key)
	r, err := h.Do([]byte{0x5f, registerIgnoring, 0, 0, 0, 0, 0, 0, 24, 0}, 0, parameters)
	e2e.Must(b.t, err)
	e2e.Must(b.t, r.Err())
	if key == 1 {
		_, err = h.Do([]byte{0x5f, reserve, writeExclusiveRegistrantsOnly, 0, 0, 0, 0, 0, 24, 0}, 0, parameters) // only its first path gets it
		e2e.Must(b.t, err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = h.NextWithin(time.Hour) }) // ends with the connection
	b.t.Cleanup(func() {
		h.Close()
		wg.Wait()
	})
}
