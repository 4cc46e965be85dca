package metarpc

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/network/simnet"
)

// chunkserver returns a chunkserver, or nil if it was removed.
func (w *site) chunkserver(id uint64) *metav1.Chunkserver {
	r, _ := w.s.admin.ShowChunkserver(w.ctx, &metav1.ShowChunkserverRequest{Id: id})
	return r.GetChunkserver()
}

func (w *site) drain(q *metav1.DrainChunkserverRequest) error {
	_, err := w.s.admin.DrainChunkserver(w.ctx, q)
	return err
}

// TestDeadDiskIsNamed: the last location outlives the chunkserver and the metaserver, and is safe to print.
func TestDeadDiskIsNamed(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		for _, device := range []string{"/dev/sdb", "/dev/sdc"} { // renamed by a reboot
			w.disks[2].location = &metav1.DiskLocation{
				Machine: "m2", Dir: "/srv/d1", Device: device + "1", Summary: "forged",
				Drives: []*metav1.Drive{{Device: device, Model: strings.Repeat("x", 5000), Serial: "S1\x1b[2J{since}"}},
			}
			w.pass(3)
		}
		w.disks[2].location = nil // downgraded
		w.pass(3)
		w.stop(2)
		w.elect(false)
		w.pass(7)
		const want = "m2:/srv/d1, /dev/sdc1, serial S1?[2J{since}"
		if l := w.chunkserver(2).GetLocation(); l.GetSummary() != want || len(l.GetDrives()[0].GetModel()) > 100 {
			t.Errorf("location: %v", l)
		}
		w.says(w.s.Status(w.ctx).GetProblems(), "Chunkserver 2 (192.0.2.2:7500, "+want+") is down")
		if l := w.chunkserver(1).GetLocation(); l != nil {
			t.Errorf("a chunkserver of an earlier release has the location %v", l)
		}
	})
}

func TestDrainIfPossible(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		q := &metav1.DrainChunkserverRequest{Id: 1, IfPossible: true}
		w.says(w.drain(q), "nowhere to go", "add a disk")
		if c := w.chunkserver(1); c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_UP {
			t.Fatalf("after a refused drain: %v", c)
		}
		w.add(4)
		w.elect(false)
		w.says(w.drain(q), "has just become active")
		w.pass(2)
		w.must(w.drain(q))
		remove := &metav1.DrainChunkserverRequest{Id: 1, Remove: true}
		w.says(w.drain(remove), "wait until it is drained")
		w.until("the chunkserver may be stopped", func() bool { return w.drain(remove) == nil })
		if w.pass(10); w.chunkserver(1).GetCopysets() != 0 || !w.chunkserver(1).GetRemoving() {
			t.Fatalf("while it is up: %v", w.chunkserver(1))
		}
		if w.stop(1); w.chunkserver(1) != nil {
			t.Errorf("after its stop: %v", w.chunkserver(1))
		}
	})
}

// TestRemovalOfDeadDisk: a dead disk can be given up before its replacement exists, but only while the others have all data.
func TestRemovalOfDeadDisk(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newSite(t, 3, 3)
		remove := &metav1.DrainChunkserverRequest{Id: 1, Remove: true}
		w.stop(1, 2)
		w.says(w.drain(remove), "has no quorum without chunkserver 1")
		w.disks[2].down = false
		w.pass(2)
		w.must(w.drain(remove))
		w.must(w.drain(&metav1.DrainChunkserverRequest{Id: 1, Cancel: true}))
		if w.chunkserver(1).GetRemoving() {
			t.Error("the removal outlasts the drain")
		}
		w.must(w.drain(remove))
		w.elect(false)
		if w.pass(30); w.chunkserver(1).GetCopysets() == 0 {
			t.Fatal("the chunkserver is gone before its replicas are rebuilt")
		}
		w.add(4)
		w.until("the chunkserver is removed", func() bool { return w.chunkserver(1) == nil })
		if s := w.s.Status(w.ctx); s.GetCopysetsDegraded() != 0 {
			t.Error(s.GetProblems())
		}
	})
}
