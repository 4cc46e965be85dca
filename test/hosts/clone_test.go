//go:build e2e

package hosts

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// killIn runs a command, and kills a daemon while a volume has a kind of work. It starts the daemon again.
func killIn(t *testing.T, cl *cluster.Cluster, victim, state, line string) {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		_, err := cl.Admin(t.Context(), strings.Fields(line)...)
		done <- err
	}()
	inside := catch(t, cl, state, done)
	e2e.Must(t, cl.Kill(victim))
	for _, role := range cl.Roles("chunkserver") {
		if role != victim {
			e2e.Must(t, cl.Signal(role, syscall.SIGCONT))
		}
	}
	t.Logf("%s is killed, within %q: %v", victim, state, inside)
	e2e.Must(t, cl.StartRole(t.Context(), victim))
	e2e.Must(t, <-done)
}

// catch lets the chunkservers run for moments only, until a volume has a kind of work or the command is done. They stay stopped.
func catch(t *testing.T, cl *cluster.Cluster, state string, done chan error) bool {
	t.Helper()
	meta, err := metaclient.Dial(cl.Meta, metaclient.Options{})
	e2e.Must(t, err)
	defer meta.Close()
	for pids := cl.PIDs("chunkserver"); len(done) == 0; time.Sleep(time.Millisecond) {
		for _, pid := range pids {
			e2e.Must(t, syscall.Kill(pid, syscall.SIGSTOP))
		}
		r, err := meta.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{})
		e2e.Must(t, err)
		if slices.ContainsFunc(r.GetVolumes(), func(v *metav1.Volume) bool { return v.GetWork().GetKind() == state }) {
			return true
		}
		for _, pid := range pids {
			e2e.Must(t, syscall.Kill(pid, syscall.SIGCONT))
		}
	}
	return false
}

// TestVMRollback: a Linux host finds its destroyed file system again after a rollback. In the second one its gateway is killed.
func TestVMRollback(t *testing.T) {
	t.Parallel() // most of it is waiting
	cl := e2e.StartCluster(t, cluster.Options{Volume: "demo=16MiB"})
	u := e2e.CreateUnit(t, cl, "64MiB")
	e2e.Admin(t, cl, "volume", "create", "signal", "--size", "1M")
	e2e.Admin(t, cl, "target", "map", u.Target, "--lun", "1", "--volume", "signal")
	lines, over := make(chan string, 1), make(chan string, 1)
	go func() {
		defer close(lines)
		over <- guestWith(t, func(line string) {
			if _, asked, ok := strings.Cut(line, "@@@ "); ok {
				lines <- strings.TrimSpace(asked)
			}
		}, "rollback.sh", u.Portal, u.Target)
	}()
	rollback := "volume rollback " + u.Volume + " --to full --attached"
	answers := byte('0')
	for asked := range lines {
		switch asked {
		case "snapshot":
			e2e.Admin(t, cl, "volume", "snapshot", "create", u.Volume+"@full")
		case "rollback 1":
			e2e.Admin(t, cl, strings.Fields(rollback)...)
		default:
			killIn(t, cl, "gateway-1", "rollback", rollback)
		}
		answers++
		e2e.Eventually(t, "the guest is told", func() bool {
			_, err := e2e.Try(t, e2e.ToolMax, "qemu-io", "-f", "raw", "-c", fmt.Sprintf("write -P %d 0 512", answers), fmt.Sprintf("iscsi://%s/%s/1", u.Portal, u.Target))
			return err == nil
		})
	}
	if len(over) > 0 {
		e2e.Says(t, <-over, "rollback 1: 24 checksums hold", "rollback 2: 24 checksums hold")
	}
}
