package scenario

import (
	"bytes"
	"context"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// smallReads is a volume in one copyset whose data is on disk, and a host that reads it in blocks of 4 KiB.
type smallReads struct {
	*rack
	host   *testcluster.Host
	want   []byte
	leader *testcluster.Chunkserver
}

const smallRead = 4096

func newSmallReads(t *testing.T) *smallReads {
	r := &smallReads{rack: newRack(t, threeDisks, oneCopyset, frequentPasses, "gateways=2")}
	r.CreateVolume("db", 16*mib)
	r.host = r.Attach("db")
	for block := range mib / smallRead {
		r.want = append(r.want, bytes.Repeat([]byte{byte(block)}, smallRead)...)
	}
	_, err := r.host.WriteAt(r.want, 0)
	must(t, err)
	time.Sleep(3 * time.Second)
	r.leader, _, _ = r.roles()
	return r
}

// onDirectRead lets fault decide about the leader's direct reads of one block, and returns their count.
func (r *smallReads) onDirectRead(fault func() vfstest.Fault) *atomic.Int64 {
	var count atomic.Int64
	r.leader.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
		if !op.Queued {
			return vfstest.Fault{}
		}
		count.Add(1)
		return fault()
	})
	return &count
}

// verify reads the first blocks one by one, and returns how long the slowest took.
func (r *smallReads) verify(blocks int) (slowest time.Duration) {
	r.t.Helper()
	got := make([]byte, smallRead)
	for at := 0; at < blocks*smallRead; at += smallRead {
		begin := time.Now()
		_, err := r.host.ReadAt(got, int64(at))
		must(r.t, err)
		if !bytes.Equal(got, r.want[at:at+smallRead]) {
			r.t.Fatalf("the volume has other bytes at %d", at)
		}
		slowest = max(slowest, time.Since(begin))
	}
	return slowest
}

// TestSmallReadsOfBadDisk: the host gets its data, whatever the leader's disk returns, and the blocks are repaired.
func TestSmallReadsOfBadDisk(t *testing.T) {
	for name, fault := range map[string]vfstest.Fault{"damage": {Flip: []int64{77}}, "read errors": {Err: syscall.EIO}} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newSmallReads(t)
				var direct, bad atomic.Int64 // bad is the sector of the last direct read
				r.leader.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
					if op.Queued {
						direct.Add(1)
						bad.Store(op.Offset)
					}
					if op.Kind == vfstest.OpReadAt && op.Base() == "blocks" && op.Offset == bad.Load() {
						return fault
					}
					return vfstest.Fault{}
				})
				r.verify(8)
				if repaired := r.chunkserverMetric(r.leader, "repaired_blocks_total"); direct.Load() == 0 || repaired == 0 {
					t.Errorf("%d direct reads, and %d repairs", direct.Load(), repaired)
				}
			})
		})
	}
}

// TestSmallReadHangs: the disk is reported, and another replica serves the read. The late result changes nothing.
func TestSmallReadHangs(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newSmallReads(t)
		stuck, release := context.WithCancel(t.Context())
		defer release()
		direct := r.onDirectRead(func() vfstest.Fault { <-stuck.Done(); return vfstest.Fault{} })
		if pause := r.verify(8); direct.Load() == 0 || pause < time.Second || pause > slowPause {
			t.Errorf("after %d direct reads, the host has waited for %v", direct.Load(), pause)
		}
		r.AwaitStatus("a slow disk without leaders", slowPause, func(s clusterStatus) bool {
			return reported(s, r.leader).GetDiskSlow() != "" && reported(s, r.leader).GetLeaders() == 0
		})

		clear(r.want)
		_, err := r.host.WriteAt(r.want, 0)
		must(t, err)
		time.Sleep(3 * time.Second)
		release()
		r.verify(8)
		r.compareAllReplicas()
	})
}

// TestSlowSmallReadsMoveNoLeader: direct reads of 50 ms are no stall, however many follow each other.
func TestSlowSmallReadsMoveNoLeader(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newSmallReads(t)
		direct := r.onDirectRead(func() vfstest.Fault { time.Sleep(50 * time.Millisecond); return vfstest.Fault{} })
		pause := r.verify(mib / smallRead)
		if leader, _, _ := r.roles(); leader != r.leader || direct.Load() < mib/smallRead/2 || pause > time.Second {
			t.Errorf("%s leads after %d direct reads, of which the slowest took %v", leader.Name, direct.Load(), pause)
		}
	})
}
