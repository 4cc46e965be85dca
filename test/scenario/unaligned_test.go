package scenario

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

// writeUnaligned writes most of a volume in large pieces that share their partial blocks, all at the same time.
func (v *snapped) writeUnaligned() {
	var writers sync.WaitGroup
	for at := 63 * 512; at+mib <= len(v.want); {
		from, length := at, 64<<10+512*rand.IntN(1024)
		if (from+length)%4096 == 0 {
			length += 512
		}
		writers.Go(func() { v.write(from, length) })
		at += length
	}
	writers.Wait()
}

// sideloaded cuts the power of all chunkservers, checks their disks, and returns the blocks that their logs point to.
func (r *rack) sideloaded() (blocks int64) {
	r.t.Helper()
	for _, c := range r.Chunkservers {
		c.Kill()
	}
	for _, c := range r.Chunkservers {
		report, err := r.Fsck(c)
		if err != nil || report.Total > 0 {
			r.t.Fatalf("fsck of %s: %+v, %v", c.Name, report, err)
		}
		blocks += report.Sideloaded
		restart(c)
	}
	return blocks
}

// TestLargeUnalignedWrites: they are sideloaded only from feature level 9 on, because the previous release cannot read such
// entries. Their data is right in a snapshot, on a disk that has missed them, and after a power cut. With the tag invariants,
// a receive buffer that is released too early is overwritten.
func TestLargeUnalignedWrites(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small open workers=0")
		r.lowerLevel()
		r.run("volume create v --size 4MiB")
		v := r.attach("v", make([]byte, 4*mib))
		v.writeUnaligned()
		if n := r.sideloaded(); n != 0 {
			t.Errorf("%d blocks are sideloaded at the previous level", n)
		}
		v.whole("at the previous level")

		r.run("cluster upgrade finish --yes")
		r.healthy()
		time.Sleep(5 * time.Second) // the chunkservers learn the level from a heartbeat
		v.writeUnaligned()
		kept := v.take("s")
		absent := r.Chunkservers[0]
		absent.Kill()
		v.writeUnaligned()
		restart(absent)
		r.healthy()
		v.writeUnaligned()
		if r.sideloaded() == 0 {
			t.Error("nothing is sideloaded")
		}
		v.whole("after a power cut")
		v.exported("s", kept)
		r.healthy()
		r.compareAllReplicas()
	})
}
