package scenario

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests count what a replica is sent when the log no longer has the writes that it has missed.

const (
	leafBytes   = 256 << 10
	noRetention = "chunkserver.retain-log-bytes=0"
)

// snapshotBytes returns the bytes of the raft snapshots that the given chunkservers have sent.
func (s *scattered) snapshotBytes(senders ...*testcluster.Chunkserver) (bytes int64) {
	for _, c := range senders {
		bytes += s.chunkserverMetric(c, "sent_snapshot_bytes_total")
	}
	return bytes
}

// outrunLog writes to the given number of leaves, more often than the log's tail has entries.
func (s *scattered) outrunLog(leaves int64) {
	s.t.Helper()
	data := make([]byte, 4096)
	for i := range int64(1300) {
		data[i%4096] = byte(s.random.Uint32())
		_, err := s.host.WriteAt(data, i%leaves*(s.size/leaves))
		must(s.t, err)
	}
	time.Sleep(5 * time.Second)
}

// slowDataFile makes each MiB that reaches a data file take 100 ms, and returns the count of those bytes.
func slowDataFile(c *testcluster.Chunkserver) *atomic.Int64 {
	written := new(atomic.Int64)
	c.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpWriteAt && op.Base() == "blocks" {
			written.Add(op.Length)
			time.Sleep(time.Duration(op.Length) * 100 * time.Millisecond / mib)
		}
		return vfstest.Fault{}
	})
	return written
}

// missedLeaves lets a replica miss writes to a few leaves, two snapshots and a restart of the others.
func missedLeaves(t *testing.T, size int64) {
	const leaves = 8
	s := newScattered(t, size, noRetention)
	a, absent, b := s.roles()
	s.run("volume snapshot create db@old")
	time.Sleep(3 * time.Second)
	absent.Stop()
	s.outrunLog(leaves)
	s.run("volume snapshot delete db@old")
	s.run("volume snapshot create db@new")
	for _, c := range []*testcluster.Chunkserver{a, b} {
		c.Stop()
		restart(c)
	}

	restart(absent)
	s.caughtUp()
	sent := s.snapshotBytes(a, b)
	t.Logf("%d MiB of data: %d bytes were sent beyond %d changed leaves", size/mib, sent-leaves*leafBytes, leaves)
	if raftSnapshots(absent) != 1 || sent > leaves*leafBytes+size/1000 {
		t.Errorf("%d raft snapshots with %d bytes", raftSnapshots(absent), sent)
	}
}

// TestMissedLeaves: a raft snapshot has the changed leaves, and at most 0.1 % of the data.
func TestMissedLeaves(t *testing.T) {
	mainScenario(t, func(t *testing.T) { missedLeaves(t, 16*mib) })
}

func TestMissedLeavesAtAnySize(t *testing.T) {
	long(t)
	for _, size := range []int64{8, 80, 800} {
		t.Run(fmt.Sprint(size, "MiB"), func(t *testing.T) {
			sizedScenario(t, size*mib, func(t *testing.T) { missedLeaves(t, size*mib) })
		})
	}
}

// TestMissedLeavesOnFullDisk: the difference fits where a second copy of the replica would not.
func TestMissedLeavesOnFullDisk(t *testing.T) {
	long(t)
	const size = 512 * mib
	sizedScenario(t, size, func(t *testing.T) {
		s := newScattered(t, size, noRetention, "disk=16GiB")
		a, absent, b := s.roles()
		absent.Stop()
		s.outrunLog(64)
		must(t, absent.Disk.Fill(absent.Config.Reserve+320*mib))
		restart(absent)
		s.await("a raft snapshot", func() bool { return raftSnapshots(absent) == 1 })
		must(t, absent.Disk.Unfill())
		s.caughtUp()
		if sent := s.snapshotBytes(a, b); sent > 65*leafBytes {
			t.Errorf("%d bytes were sent", sent)
		}
	})
}

// interruptedCopy has a replica miss all data, and interrupts the copy ten times. It returns the bytes that were written
// to the replica's data file.
func (s *scattered) interruptedCopy(absent *testcluster.Chunkserver, interrupt func(round int)) int64 {
	absent.Stop()
	data := make([]byte, mib)
	for at := int64(0); at < s.size; at += mib {
		data[0]++
		_, err := s.host.WriteAt(data, at)
		must(s.t, err)
	}
	s.outrunLog(1)

	written := slowDataFile(absent)
	restart(absent)
	for round := range 10 {
		for began := time.Now(); written.Load() < int64(round+1)*s.size/12; time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > 5*time.Minute {
				s.t.Fatalf("the copy has stopped at %d bytes", written.Load())
			}
		}
		interrupt(round)
	}
	s.await("the raft snapshot", func() bool { return raftSnapshots(absent) == 1 })
	s.caughtUp()
	return written.Load()
}

// TestCopyResumesAfterResets: a copy of all data whose connection is reset ten times sends it at most 1.2 times.
func TestCopyResumesAfterResets(t *testing.T) {
	long(t)
	for _, size := range []int64{80, 800} {
		t.Run(fmt.Sprint(size, "MiB"), func(t *testing.T) {
			sizedScenario(t, size*mib, func(t *testing.T) {
				s := newScattered(t, size*mib, noRetention, "disk=16GiB")
				a, absent, b := s.roles()
				written := s.interruptedCopy(absent, func(int) {
					absent.Node.Kill() // only its connections
					absent.Node.Revive()
				})
				sent := s.snapshotBytes(a, b)
				t.Logf("the data was sent %.3f times and written %.3f times", float64(sent)/float64(s.size), float64(written)/float64(s.size))
				const inFlight = 4 * mib // each reset loses the sender's buffers and those of the sockets
				if sent > max(s.size*12/10, s.size+10*inFlight) {
					t.Errorf("%d bytes were sent", sent)
				}
			})
		})
	}
}

// TestCopyResumesAfterRestarts: the leaders crash and the receiver restarts, while the host writes.
func TestCopyResumesAfterRestarts(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 160*mib, noRetention, "disk=16GiB")
		a, absent, b := s.roles()
		written := s.interruptedCopy(absent, func(round int) {
			c := []*testcluster.Chunkserver{a, b, absent}[round%3]
			if c == absent {
				c.Stop()
			} else {
				c.Kill()
			}
			restart(c)
			s.write(2, 4096, 0)
		})
		t.Logf("the data was written %.3f times", float64(written)/float64(s.size))
		if written > s.size*12/10 {
			t.Errorf("%d bytes were written", written)
		}
	})
}
