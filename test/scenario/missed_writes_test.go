package scenario

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests count what a replica is sent after it has missed scattered writes.

// scattered is a rack with a volume that is full of data, and a host that overwrites random blocks.
type scattered struct {
	*rack
	host   *testcluster.Host
	size   int64
	random *rand.Rand
	// written is the size of the overwrites so far, in bytes, and slowest the longest time that one took.
	written int64
	slowest time.Duration
}

func newScattered(t *testing.T, size int64, settings ...string) *scattered {
	r := newRack(t, append([]string{threeDisks, oneCopyset, "chunkserver.checkpoint-every=1s"}, settings...)...)
	r.CreateVolume("db", size)
	s := &scattered{rack: r, host: r.Attach("db"), size: size, random: rand.New(rand.NewPCG(1, 2))}
	data := slices.Repeat([]byte{1}, mib)
	for at := int64(0); at < size; at += mib {
		_, err := s.host.WriteAt(data, at)
		must(t, err)
	}
	time.Sleep(3 * time.Second)
	return s
}

// write writes n pieces of the given size within about the given time.
func (s *scattered) write(n int, size int64, within time.Duration) {
	s.t.Helper()
	for range n {
		data := slices.Repeat([]byte{byte(s.random.Uint32())}, int(size))
		began := time.Now()
		_, err := s.host.WriteAt(data, s.random.Int64N(s.size/size)*size)
		must(s.t, err)
		s.written += size
		s.slowest = max(s.slowest, time.Since(began))
		time.Sleep(within / time.Duration(n))
	}
}

// roles returns the chunkserver that leads the first copyset, and the two others.
func (r *rack) roles() (leader, follower, other *testcluster.Chunkserver) {
	id := r.copysets()[0].GetLeader()
	at := slices.IndexFunc(r.Chunkservers, func(c *testcluster.Chunkserver) bool { return r.id(c) == id })
	return r.Chunkservers[at], r.Chunkservers[(at+1)%3], r.Chunkservers[(at+2)%3]
}

// chunkserverMetric returns a counter or gauge without labels.
func (r *rack) chunkserverMetric(c *testcluster.Chunkserver, name string) int64 {
	r.t.Helper()
	families, err := c.Metrics().Gather()
	must(r.t, err)
	for _, f := range families {
		if f.GetName() == "ashlar_chunkserver_"+name {
			m := f.GetMetric()[0]
			return int64(m.GetCounter().GetValue() + m.GetGauge().GetValue())
		}
	}
	r.t.Fatalf("there is no metric %s", name)
	return 0
}

func raftSnapshots(c *testcluster.Chunkserver) int {
	return strings.Count(c.Log(), "raft snapshot installed")
}

// caughtUp waits until all replicas are equal.
func (s *scattered) caughtUp() {
	s.t.Helper()
	time.Sleep(5 * time.Second)
	s.healthy()
	s.compareAllReplicas()
}

// gotOnlyWrites checks that a chunkserver has caught up from the log, and was sent little more than the writes since its
// counter had the value before.
func (s *scattered) gotOnlyWrites(c *testcluster.Chunkserver, before int64) {
	s.t.Helper()
	s.caughtUp()
	sent := s.chunkserverMetric(c, "received_entry_bytes_total") - before
	s.t.Logf("%d KiB were written to %d MiB of data, and %d KiB were sent", s.written>>10, s.size/mib, sent>>10)
	if raftSnapshots(c) > 0 || sent > s.written*3/2 {
		s.t.Errorf("%d raft snapshots, and %d bytes of entries for %d bytes of writes", raftSnapshots(c), sent, s.written)
	}
}

// TestMissedWritesAcrossLeaders: the leader crashes. While it is absent, the other two crash in turn, so that neither the
// last leader nor its follower has ever heard from it.
func TestMissedWritesAcrossLeaders(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		s := newScattered(t, 16*mib)
		absent, a, b := s.roles()
		absent.Kill()
		for _, c := range []*testcluster.Chunkserver{a, b} {
			s.write(1200, 4096, 3*time.Second)
			c.Kill()
			restart(c)
		}
		s.write(100, 4096, 3*time.Second)
		restart(absent)
		s.gotOnlyWrites(absent, 0)
	})
}

// TestMissedWritesOfFollowersLog: only a former follower has the missed writes when the replica returns.
func TestMissedWritesOfFollowersLog(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 32*mib)
		leader, absent, _ := s.roles()
		absent.Stop()
		s.write(3000, 4096, 5*time.Second)
		s.write(100, 64<<10, 5*time.Second)
		leader.Kill()
		restart(absent)
		s.write(1, 4096, 0)
		restart(leader)
		s.gotOnlyWrites(absent, 0)
	})
}

// TestMissedWritesAtAnySize: what is sent after ten minutes does not depend on the stored data.
func TestMissedWritesAtAnySize(t *testing.T) {
	long(t)
	for _, size := range []int64{6, 60, 600} {
		t.Run(fmt.Sprint(size, "MiB"), func(t *testing.T) {
			sizedScenario(t, size*mib, func(t *testing.T) {
				s := newScattered(t, size*mib)
				_, absent, _ := s.roles()
				absent.Stop()
				s.write(1400, 4096, 10*time.Minute)
				restart(absent)
				s.gotOnlyWrites(absent, 0)
			})
		})
	}
}

// TestMissedWritesUnderLoad: 1,000 writes a second make the log longer than log-bytes. It is neither rewritten nor
// checkpointed more often, and its space is given back. The catch-up outruns the writes, although reading the log is slow.
func TestMissedWritesUnderLoad(t *testing.T) {
	long(t)
	const size = 300 * mib
	sizedScenario(t, size, func(t *testing.T) {
		const logBytes = 256 * mib
		s := newScattered(t, size, "disk=16GiB", "chunkserver.checkpoint-every=10s")
		leader, absent, _ := s.roles()
		var logReads, checkpoints atomic.Int64
		leader.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			switch {
			case op.Kind == vfstest.OpReadAt && strings.Contains(op.Path, "/log/"):
				logReads.Add(1)
				time.Sleep(500 * time.Microsecond)
			case op.Kind == vfstest.OpSync && op.Base() == "blocks":
				checkpoints.Add(1)
			}
			return vfstest.Fault{}
		})
		absent.Stop()
		s.write(9000, 32<<10, 9*time.Second)
		length := s.chunkserverMetric(leader, "log_bytes")
		t.Logf("the log has %d MiB after %d checkpoints", length/mib, checkpoints.Load())
		if length < logBytes || logReads.Load() > 1024 || checkpoints.Load() > 8 {
			t.Errorf("the log has %d bytes after %d reads and %d checkpoints", length, logReads.Load(), checkpoints.Load())
		}

		absent.Start()
		s.slowest = 0
		began := time.Now()
		s.write(1000, 4096, time.Second/2)
		for s.chunkserverMetric(absent, "received_entry_bytes_total") < s.written && time.Since(began) < 40*time.Second {
			s.write(1000, 4096, time.Second/2)
		}
		t.Logf("the catch-up took %v, and the slowest write %v", time.Since(began), s.slowest)
		if logReads.Load() < 5000 {
			t.Errorf("only %d entries were read from the slow log", logReads.Load())
		}
		if time.Since(began) >= 40*time.Second || s.slowest > 50*time.Millisecond {
			t.Error("the catch-up is too slow, or delays the host")
		}
		s.gotOnlyWrites(absent, 0)
		s.await("a short log", func() bool { return s.chunkserverMetric(leader, "log_bytes") < logBytes*3/4 })
	})
}

// TestMissedWritesOfSlowDisk: a follower stays up, but falls far behind.
func TestMissedWritesOfSlowDisk(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 64*mib)
		_, slow, _ := s.roles()
		before := s.chunkserverMetric(slow, "received_entry_bytes_total")
		slow.Disk.SetSyncDelay(3 * time.Second)
		s.write(8000, 4096, 8*time.Second)
		slow.Disk.SetSyncDelay(0)
		s.gotOnlyWrites(slow, before)
	})
}

// TestMissedWritesOnFullDisks: the retained log does not count against the capacity, and hosts get its space without an
// error. The absent replica then needs a raft snapshot.
func TestMissedWritesOnFullDisks(t *testing.T) {
	long(t)
	const size = 512 * mib
	sizedScenario(t, size, func(t *testing.T) {
		s := newScattered(t, size, "disk=16GiB")
		leader, absent, follower := s.roles()
		capacity := func() int64 { return int64(reported(s.status(), leader).GetCapacity()) }
		before := capacity()
		absent.Stop()
		s.write(12_000, 32<<10, 10*time.Second)
		time.Sleep(5 * time.Second)
		length := s.chunkserverMetric(leader, "log_bytes")
		if lost := before - capacity(); length < s.written || lost > length-100*mib {
			t.Errorf("a log of %d bytes has taken %d of the capacity", length, lost)
		}

		// Less than the reserve and the margin is left, so these writes need the log's space.
		for _, c := range []*testcluster.Chunkserver{leader, follower} {
			must(t, c.Disk.Fill(c.Config.Reserve+200*mib))
		}
		s.CreateVolume("new", 64*mib)
		grower := s.Attach("new")
		time.Sleep(2 * time.Second)
		began := time.Now()
		for at := int64(0); at < 64*mib; at += mib {
			_, err := grower.WriteAt(make([]byte, mib), at)
			must(t, err)
		}
		if took := time.Since(began); took > time.Second || s.chunkserverMetric(leader, "log_bytes") > length/2 {
			t.Errorf("the writes took %v, and the log has %d bytes", took, s.chunkserverMetric(leader, "log_bytes"))
		}

		must(t, leader.Disk.Unfill())
		must(t, follower.Disk.Unfill())
		restart(absent)
		s.caughtUp()
		if raftSnapshots(absent) == 0 {
			t.Error("the replica has caught up without a raft snapshot")
		}
	})
}

// TestMissedWritesOfLostReplica: the log of a replica that does not return stays within its limit, and is given back
// after the replica has been replaced.
func TestMissedWritesOfLostReplica(t *testing.T) {
	long(t)
	for name, limit := range map[string]int64{"limit": 64 * mib, "replaced": 1024 * mib} {
		t.Run(name, func(t *testing.T) {
			const size = 400 * mib
			sizedScenario(t, size, func(t *testing.T) {
				s := newScattered(t, size, "disk=16GiB", fmt.Sprint("chunkserver.retain-log-bytes=", limit))
				leader, lost, follower := s.roles()
				lost.Kill()
				s.write(10_000, 32<<10, 20*time.Second)
				if retained := s.chunkserverMetric(follower, "log_bytes") > s.written; retained != (limit > s.written) {
					t.Errorf("the log has %d bytes", s.chunkserverMetric(follower, "log_bytes"))
				}
				s.addDisk(lost.Config.Zone)
				s.AwaitStatus("short logs", 20*time.Minute, func(*metav1.ClusterStatusReply) bool {
					return max(s.chunkserverMetric(leader, "log_bytes"), s.chunkserverMetric(follower, "log_bytes")) < 200*mib
				})
			})
		})
	}
}
