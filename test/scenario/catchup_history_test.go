package scenario

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests show that the history in a retained log costs no more than a difference.

// TestSmallerDiskMissesTemporaryData: while the smallest disk is away, more than it holds is written and then deleted or
// trimmed. When it returns, no write fails, and none of its replicas is replaced.
func TestSmallerDiskMissesTemporaryData(t *testing.T) {
	long(t)
	const size, temporary = 200 * mib, 170 * mib
	for _, c := range []struct {
		copysets int
		trim     bool
	}{{1, false}, {1, true}, {20, false}} {
		t.Run(fmt.Sprintf("%d copysets, trim %v", c.copysets, c.trim), func(t *testing.T) {
			sizedScenario(t, size+temporary, func(t *testing.T) {
				r := newRack(t, noDisks, fmt.Sprint("metaserver.copysets-per-chunkserver=", c.copysets), "chunkserver.checkpoint-every=3s")
				uncapped := func(s *testcluster.Chunkserver) { s.Config.Capacity = 0 }
				r.addDisk("a", ofSize(16<<30), uncapped)
				r.addDisk("b", ofSize(16<<30), uncapped)
				small := r.addDisk("c", ofSize(diskSize+32*mib))
				write := func(name string, size uint64) *absence {
					r.run("volume create %s --size %d --chunk-size 2MiB", name, 2*size)
					a := &absence{rack: r, host: r.Attach(name), size: size, times: 1}
					a.overwrite()
					return a
				}
				r.healthy()
				db := write("db", size)
				time.Sleep(5 * time.Second)

				small.Stop()
				tmp := write("tmp", temporary)
				if c.trim {
					for at := int64(0); at < temporary; at += 8 * mib {
						must(t, tmp.host.Unmap(at, 8*mib))
					}
				} else {
					tmp.host.Close()
					r.run("volume unbind --yes tmp")
					r.run("volume delete tmp --now")
				}
				time.Sleep(20 * time.Second)

				small.Start()
				var slowest time.Duration
				for i := range int64(150) {
					began := time.Now()
					_, err := db.host.WriteAt(make([]byte, 4096), i*37*mib%size)
					must(t, err)
					slowest = max(slowest, time.Since(began))
					_, err = db.host.WriteAt(make([]byte, 4096), size+i*4096)
					must(t, err)
					time.Sleep(200 * time.Millisecond)
				}
				r.healthy()
				r.compareAllReplicas()
				sent := r.chunkserverMetric(r.Chunkservers[0], "sent_snapshot_bytes_total") + r.chunkserverMetric(r.Chunkservers[1], "sent_snapshot_bytes_total")
				t.Logf("%d raft snapshots of %d KiB; the slowest overwrite took %v", raftSnapshots(small), sent>>10, slowest)
				if strings.Contains(small.Log(), "peer removed") || sent > size/10 || slowest > 2*time.Second {
					t.Error("a replica was copied, or an overwrite has waited")
				}
				if c.copysets == 1 && raftSnapshots(small) == 0 {
					t.Error("the disk had space for the history")
				}
			})
		})
	}
}

// TestBadSectorsInRetainedLog: both remaining disks restart with unreadable pages among the entries that the third lacks.
// They serve, and the third gets a difference.
func TestBadSectorsInRetainedLog(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 32*mib)
		_, absent, _ := s.roles()
		absent.Stop()
		s.write(2000, 4096, 5*time.Second)
		time.Sleep(10 * time.Second)
		const from, to = 2 * mib, 2*mib + 64<<10
		for _, c := range slices.DeleteFunc(slices.Clone(s.Chunkservers), func(c *testcluster.Chunkserver) bool { return c == absent }) {
			c.Kill()
			c.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpReadAt && op.Base() == "0000000000000001.log" && op.Offset < to && op.Offset+op.Length > from {
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{}
			})
			restart(c)
			says(t, c.Log(), "is the last good one")
		}
		s.write(10, 4096, 0)

		restart(absent)
		s.caughtUp()
		if raftSnapshots(absent) != 1 || strings.Contains(absent.Log(), "peer removed") {
			t.Errorf("%d raft snapshots", raftSnapshots(absent))
		}
	})
}
