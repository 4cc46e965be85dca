//go:build e2e

package faults

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// daemons returns the processes of a cluster by their roles.
func daemons(t *testing.T, cl *cluster.Cluster) map[string]int {
	t.Helper()
	out := map[string]int{}
	for _, role := range cl.Roles("") {
		pid, err := cl.PID(role)
		e2e.Must(t, err)
		if cluster.Running(pid) {
			out[role] = pid
		}
	}
	return out
}

// Limits of a full disk.
const (
	refusalMax = 5 * time.Second  // until a write is refused
	roomMax    = 20 * time.Second // until there is room again after something was deleted
)

// TestFaultFullDisk fills the disks through iSCSI until writes are refused. Overwrites and locks continue.
// So do reads, also after a restart on the full disks. Deleting a volume and UNMAP make space again. Nothing that was
// acknowledged is lost, and no daemon exits.
func TestFaultFullDisk(t *testing.T) {
	cl := e2e.OnSmallDisks(t)
	extra := e2e.CreateUnit(t, cl, "64MiB")
	other := e2e.NewFiller(t, e2e.Client(extra, "extra"))
	if other.Write(48 << 20 / e2e.PieceLen) {
		t.Fatal("writes were refused on disks that are not full")
	}
	f := e2e.NewFiller(t, e2e.DemoClient(cl, "fill", cl.Portals...))
	before := daemons(t, cl)
	began := time.Now()
	if !f.Write(1 << 30 / e2e.PieceLen) {
		t.Fatal("1 GiB is written, and the disks are not full")
	}
	t.Logf("full with %d MiB after %v", len(f.Held)*e2e.PieceLen>>20, time.Since(began).Round(time.Millisecond))
	longest := f.Refused(20)
	t.Logf("20 more writes were refused within %v", longest.Round(time.Millisecond))
	if longest > refusalMax {
		t.Errorf("a write was refused only after %v", longest)
	}
	for range 2 { // more than the margin
		other.Overwrite(48 << 20 / e2e.PieceLen)
	}
	other.Lock()
	e2e.AwaitProblem(t, cl, 10*time.Second, "is full, and rejects writes that need new space")
	f.Verify("full")
	other.Verify("full")
	if now := daemons(t, cl); !maps.Equal(now, before) {
		t.Fatalf("daemons: %v, before %v", now, before)
	}

	e2e.Must(t, cl.KillAll())
	e2e.Must(t, cl.Restart(t.Context()))
	t.Logf("killed on full disks: serves after %v", cl.ReadyIn.Round(time.Millisecond))
	before = daemons(t, cl)
	f.Verify("restarted")
	f.Write(1 << 30 / e2e.PieceLen) // what the restart gave back, if anything
	f.Refused(1)
	other.Lock()

	other.Client.Close()
	e2e.Admin(t, cl, "target", "unmap", "--yes", extra.Target, "--lun", "0")
	e2e.Admin(t, cl, "volume", "delete", extra.Volume)
	t.Logf("a volume of 48 MiB deleted: 16 MiB written after %v", f.Until(16<<20/e2e.PieceLen, roomMax).Round(time.Millisecond))
	if !f.Write(1 << 30 / e2e.PieceLen) {
		t.Fatal("the disks did not become full again")
	}
	f.Verify("full again")
	f.Unmap(128 << 20 / e2e.PieceLen)
	t.Logf("128 MiB unmapped: 32 MiB written after %v", f.Until(32<<20/e2e.PieceLen, roomMax).Round(time.Millisecond))
	f.Verify("after the UNMAP")
	if now := daemons(t, cl); !maps.Equal(now, before) {
		t.Fatalf("daemons: %v, before %v", now, before)
	}
}

// TestFaultVanishedDisk takes the file system of the chunkserver that leads the most away under load. It says so, others lead, and no
// operation fails. Then the disk is replaced by an empty one: a new chunkserver comes up on it and takes the replicas.
func TestFaultVanishedDisk(t *testing.T) {
	cl := e2e.OnSmallDisks(t)
	e2e.AwaitHealthy(t, cl, 30*time.Second)
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	before := places(t, cl)
	id := busiest(t, cl)
	dir := filepath.Join(cl.Dir(), before[id].role)
	r.Check("before", 0)
	e2e.Must(t, syscall.Unmount(dir, syscall.MNT_DETACH))
	told := e2e.AwaitProblem(t, cl, 20*time.Second, fmt.Sprintf("Disk %d (", id), "has failed")
	r.Flow(200)
	rep := r.Check("disk away", chunkserverPause)
	t.Logf("told after %v, the longest operation took %v", told.Round(100*time.Millisecond), rep.Latency.Max().Round(time.Millisecond))
	if _, runs := daemons(t, cl)[before[id].role]; !runs {
		t.Errorf("%s has ended", before[id].role)
	}
	e2e.Must(t, cl.Kill(before[id].role))
	e2e.MountDisk(t, dir)
	began := time.Now()
	e2e.Must(t, cl.StartRole(t.Context(), before[id].role))
	e2e.Admin(t, cl, "disk", "remove", fmt.Sprint(id), "--anyway", "--yes")
	for moved := false; !moved; time.Sleep(200 * time.Millisecond) {
		moved = true
		for _, c := range copysets(t, cl) {
			for _, p := range c.Peers {
				moved = moved && p.Up && p.Chunkserver != id && p.Role == "voter" && len(c.Peers) == 3
			}
		}
		if time.Since(began) > 60*time.Second {
			t.Fatalf("not everything is on others: %v", copysets(t, cl))
		}
	}
	t.Logf("three replicas of everything %v after the start on an empty disk", time.Since(began).Round(100*time.Millisecond))
	r.Check("disk replaced", chunkserverPause)
	r.Stop()
	r.Verify("on the new disk")
	if n := r.Client.Reconnects(); n != 0 {
		t.Errorf("the session ended %d times", n)
	}
}

// busiest returns the chunkserver that leads the most.
func busiest(t *testing.T, cl *cluster.Cluster) uint64 {
	t.Helper()
	var list []struct {
		ID      uint64
		Leaders int
	}
	e2e.Must(t, json.Unmarshal([]byte(e2e.Admin(t, cl, "chunkserver", "list", "-o", "json")), &list))
	return slices.MaxFunc(list, func(a, b struct {
		ID      uint64
		Leaders int
	},
	) int {
		return cmp.Compare(a.Leaders, b.Leaders)
	}).ID
}
