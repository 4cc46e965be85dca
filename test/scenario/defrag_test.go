package scenario

import (
	"bytes"
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests run defragmentation beside a host that overwrites random blocks.

// frequentPasses makes the defragmenter consider a pass every two seconds.
const frequentPasses = "chunkserver.checkpoint-every=1s"

// filledVolume creates a volume, and writes all of it in order.
func (r *rack) filledVolume(name string, size int) *snapped {
	r.t.Helper()
	r.script.Must("wait ashlar volume create %s --size %d --chunk-size 4MiB", name, size)
	v := r.attach(name, make([]byte, size))
	for at := 0; at < size; at += mib {
		v.write(at, mib)
	}
	return v
}

// overwrite makes n random writes of 4 to 16 KiB, 50 a second. After each it reads and compares 4 KiB elsewhere.
func (v *snapped) overwrite(n int) {
	v.t.Helper()
	got := make([]byte, 4096)
	for range n {
		size := 4096 << rand.IntN(3)
		v.write(rand.IntN(len(v.want)/size)*size, size)

		at := rand.IntN(len(v.want)/len(got)) * len(got)
		must(v.t, again(v.t, func(ctx context.Context) error { return v.session().Read(ctx, uint64(at/512), 512, got) }))
		if !bytes.Equal(got, v.want[at:at+len(got)]) {
			v.t.Fatalf("volume %s has other bytes at %d", v.volume, at)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// checkDisks cuts the power of each chunkserver in turn, and checks its disk, including the checksums of all blocks.
func (r *rack) checkDisks() {
	r.t.Helper()
	for _, c := range r.Chunkservers {
		c.Kill()
		report, err := r.Fsck(c)
		must(r.t, err)
		if report.Total > 0 || report.Verified == 0 {
			r.t.Errorf("fsck of %s: %+v", c.Name, report)
		}
		restart(c)
	}
}

// TestFragmentationUnderLoad: a host that is never idle overwrites as much as its volume holds. The data stays in large
// pieces, except on a disk whose defragmentation is turned off.
func TestFragmentationUnderLoad(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const size, writes = 32 * mib, 3600
		r := newRack(t, threeDisks, oneCopyset, frequentPasses)
		off := r.Chunkservers[2]
		off.Stop()
		off.Config.Compaction.RateMax = 0
		restart(off)
		v := r.filledVolume("db", size)
		v.overwrite(writes)

		for _, c := range r.Chunkservers {
			pieces := r.chunkserverMetric(c, "pieces_per_mib")
			moved := r.chunkserverMetric(c, "compacted_bytes_total")
			t.Logf("%s has %d fragments per MiB, and has moved %d MiB", c.Name, pieces, moved/mib)
			if c == off && pieces < 80 || c != off && (pieces > 40 || moved > 3*size) {
				t.Errorf("%s is not fragmented as expected", c.Name)
			}
			if strings.Contains(c.Log(), "cannot defragment") {
				t.Errorf("defragmentation has failed on %s", c.Name)
			}
		}
		v.whole("overwritten")
		r.compareAllReplicas()
		r.checkDisks()
		v.whole("after power cuts")
	})
}

// TestBadSectorStaysEmpty: a repair moves a block off a sector that is bad for good. Defragmentation does not move it back,
// and large reads avoid the sector.
func TestBadSectorStaysEmpty(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		const sector = 2*mib + 40<<10
		r := newRack(t, threeDisks, oneCopyset, frequentPasses)
		v := r.filledVolume("db", 4*mib)
		time.Sleep(3 * time.Second)
		leader, _, _ := r.roles()
		var failed atomic.Int64
		leader.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			if op.Kind != vfstest.OpReadAt || op.Base() != "blocks" || op.Offset > sector || op.Offset+op.Length <= sector {
				return vfstest.Fault{}
			}
			failed.Add(1)
			return vfstest.Fault{Err: syscall.EIO}
		})
		v.whole("with a bad sector")
		if failed.Swap(0) == 0 {
			t.Fatal("no block is on the bad sector")
		}

		for at := 0; at < len(v.want); at += 64 << 10 { // enough for a return in each MiB
			v.write(at, 4096)
		}
		r.await("defragmentation", func() bool {
			for range 500 { // until the raft log releases the old blocks
				v.write(0, 4096)
			}
			time.Sleep(3 * time.Second)
			return r.chunkserverMetric(leader, "compacted_bytes_total") >= 240<<10
		})
		v.whole("defragmented")
		if n := failed.Load(); n > 0 {
			t.Errorf("%d more reads have failed", n)
		}
	})
}
