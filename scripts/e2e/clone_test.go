//go:build e2e

package e2e

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

const (
	mib       = 1 << 20
	cloneHost = "iqn.2026-12.dev.ashlar.test:host"
)

// bound gives a volume a target, and logs in to it. want are its bytes.
func bound(t *testing.T, cl *cluster.Cluster, volume string, want []byte) *snapped {
	t.Helper()
	v := &snapped{t: t, unit: unit{portal: cl.Portals[0], target: "iqn.2026-12.dev.ashlar.test:" + volume, volume: volume, cl: cl}, want: slices.Clone(want)}
	v.run("target create " + v.target)
	v.run("target map " + v.target + " --lun 0 --volume VOL")
	v.run("target allow " + v.target + " --initiator *")
	v.login()
	t.Cleanup(func() { v.s.Close() })
	return v
}

func (v *snapped) login() {
	v.t.Helper()
	var err error
	v.s, _, err = at(v.t, v.portal, v.target, cloneHost, 0)
	must(v.t, err)
}

func (v *snapped) unmap(at, n int) {
	v.t.Helper()
	clear(v.want[at : at+n])
	must(v.t, again(func() error { return v.s.Unmap(v.t.Context(), uint64(at/512), uint32(n/512)) }))
}

// whole reads the volume, and compares it with its bytes.
func (v *snapped) whole(when string) {
	v.t.Helper()
	for at := 0; at < len(v.want); at += mib {
		got := make([]byte, min(mib, len(v.want)-at))
		must(v.t, again(func() error { return v.s.Read(v.t.Context(), uint64(at/512), 512, got) }))
		if !bytes.Equal(got, v.want[at:at+len(got)]) {
			v.t.Fatalf("%s: volume %s has other bytes in MiB %d", when, v.volume, at/mib)
		}
	}
}

// killIn runs a command, and kills a daemon while a volume has a kind of work. It starts the daemon again.
func killIn(t *testing.T, cl *cluster.Cluster, victim, state, line string) {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		_, err := cl.Admin(t.Context(), strings.Fields(line)...)
		done <- err
	}()
	inside := catch(t, cl, state, done)
	must(t, cl.Kill(victim))
	for _, role := range cl.Roles("chunkserver") {
		if role != victim {
			must(t, cl.Signal(role, syscall.SIGCONT))
		}
	}
	t.Logf("%s is killed, within %q: %v", victim, state, inside)
	must(t, cl.StartRole(t.Context(), victim))
	must(t, <-done)
}

// catch lets the chunkservers run for moments only, until a volume has a kind of work or the command is done. They stay stopped.
func catch(t *testing.T, cl *cluster.Cluster, state string, done chan error) bool {
	t.Helper()
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{})
	must(t, err)
	defer meta.Close()
	for pids := cl.PIDs("chunkserver"); len(done) == 0; time.Sleep(time.Millisecond) {
		for _, pid := range pids {
			must(t, syscall.Kill(pid, syscall.SIGSTOP))
		}
		r, err := meta.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{})
		must(t, err)
		if slices.ContainsFunc(r.GetVolumes(), func(v *metav1.Volume) bool { return v.GetWork().GetKind() == state }) {
			return true
		}
		for _, pid := range pids {
			must(t, syscall.Kill(pid, syscall.SIGCONT))
		}
	}
	return false
}

// TestVMRollback: a Linux host finds its destroyed file system again after a rollback. In the second one its gateway is killed.
func TestVMRollback(t *testing.T) {
	long(t)
	t.Parallel() // most of it is waiting
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
	u := createUnit(t, cl, "64MiB")
	admin(t, cl, "volume", "create", "signal", "--size", "1M")
	admin(t, cl, "target", "map", u.target, "--lun", "1", "--volume", "signal")
	lines, over := make(chan string, 1), make(chan string, 1)
	go func() {
		defer close(lines)
		over <- guestWith(t, func(line string) {
			if _, asked, ok := strings.Cut(line, "@@@ "); ok {
				lines <- strings.TrimSpace(asked)
			}
		}, "rollback.sh", u.portal, u.target)
	}()
	rollback := "volume rollback " + u.volume + " --to full --attached"
	answers := byte('0')
	for asked := range lines {
		switch asked {
		case "snapshot":
			admin(t, cl, "volume", "snapshot", "create", u.volume+"@full")
		case "rollback 1":
			admin(t, cl, strings.Fields(rollback)...)
		default:
			killIn(t, cl, "gateway-1", "rollback", rollback)
		}
		answers++
		eventually(t, "the guest is told", func() bool {
			_, err := try(t, toolMax, "qemu-io", "-f", "raw", "-c", fmt.Sprintf("write -P %d 0 512", answers), fmt.Sprintf("iscsi://%s/%s/1", u.portal, u.target))
			return err == nil
		})
	}
	if len(over) > 0 {
		says(t, <-over, "rollback 1: 24 checksums hold", "rollback 2: 24 checksums hold")
	}
}
