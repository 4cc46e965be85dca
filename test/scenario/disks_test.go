package scenario

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

const (
	// failPause is the longest that I/O may stand still when a disk fails.
	failPause = 2 * time.Second
	// slowPause is the time after which hosts must no longer notice a slow or stuck disk.
	slowPause = 10 * time.Second
	// quickToAct makes the metaserver move replicas and leaders without delay.
	quickToAct = "metaserver.down-after=2s metaserver.recover-after=0s metaserver.operations-per-chunkserver=4 " +
		"metaserver.leader-moves=100ms metaserver.balance=false chunkserver.checkpoint-every=500ms"
)

// changes reports whether an operation changes the disk.
func changes(op vfstest.Op) bool {
	return !slices.Contains([]vfstest.OpKind{vfstest.OpReadAt, vfstest.OpSize, vfstest.OpStat, vfstest.OpList, vfstest.OpOpenDir, vfstest.OpSpace, vfstest.OpClose}, op.Kind)
}

// fails makes the operations fail that match.
func fails(err error, matches func(vfstest.Op) bool) vfstest.Injector {
	return func(op vfstest.Op) vfstest.Fault {
		if matches(op) {
			return vfstest.Fault{Err: err}
		}
		return vfstest.Fault{}
	}
}

// busiest returns the chunkserver that leads the most copysets.
func (r *rack) busiest() *testcluster.Chunkserver {
	status := r.status()
	return slices.MaxFunc(r.Chunkservers, func(a, b *testcluster.Chunkserver) int {
		return cmp.Compare(reported(status, a).GetLeaders(), reported(status, b).GetLeaders())
	})
}

// awaitWhole waits until each copyset has three working voters, none of them on the given chunkservers.
func (r *rack) awaitWhole(without ...uint64) {
	r.t.Helper()
	r.AwaitStatus("three replicas of each copyset", time.Minute, func(s clusterStatus) bool {
		return s.GetCopysetsDegraded() == 0 && s.GetCopysetsWithoutQuorum() == 0 && r.settled(func(peers []*metav1.Peer) bool {
			return len(peers) == 3 && !slices.ContainsFunc(peers, func(p *metav1.Peer) bool {
				return p.GetRole() != metav1.PeerRole_PEER_ROLE_VOTER || slices.Contains(without, p.GetChunkserver())
			})
		})
	})
}

// longestPause reads each chunk, so that every copyset must serve. It returns the longest operation since the last report.
func (l *loaded) longestPause(phase string) time.Duration {
	l.t.Helper()
	l.stop()
	must(l.t, l.Verify(l.t.Context()))
	report := l.check(phase)
	l.start()
	return report.Latency.Max()
}

// TestDiskFails breaks three of five disks, each in another way, and each time the one with the most leaders. Others lead
// within failPause, and no operation fails. The replicas move while there is a disk for them; then the status says so.
func TestDiskFails(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, "chunkservers=5", quickToAct)
		host := startLoad(t, r.volume("db", loadVolume))
		var failed []uint64
		for _, c := range []struct {
			name  string
			fault vfstest.Injector
		}{
			{"syncs of the log fail", fails(syscall.EIO, func(op vfstest.Op) bool {
				return op.Kind == vfstest.OpSync && strings.HasSuffix(path.Dir(op.Path), "/log")
			})},
			{"read-only", fails(syscall.EROFS, changes)},
			{"gone, one too many", fails(syscall.EIO, func(vfstest.Op) bool { return true })},
		} {
			victim := r.busiest()
			failed = append(failed, r.id(victim))
			victim.Disk.SetFault(c.fault)
			r.AwaitStatus("the report of the failure", time.Minute, func(s clusterStatus) bool { return reported(s, victim).GetDiskError() != "" })
			if len(failed) < 3 {
				r.awaitWhole(failed...)
				r.awaitProblem("All its replicas have moved")
			} else {
				r.awaitProblem("no other disk in a free zone")
				if !r.settled(func(peers []*metav1.Peer) bool { return len(peers) == 3 }) {
					t.Errorf("%s: %v", c.name, r.copysets())
				}
			}
			host.flow(50)
			pause := host.longestPause(c.name)
			t.Logf("%s: the longest operation took %v", c.name, pause)
			if pause > failPause {
				t.Errorf("%s: I/O stood still for %v", c.name, pause)
			}
			if victim.Ready() == nil {
				t.Errorf("%s: the chunkserver says that it is ready", c.name)
			}
		}
	})
}

// TestDiskSlow makes each write and sync take 300 ms on the disk with the most leaders. Within slowPause it leads
// nothing, and I/O is as quick as before.
func TestDiskSlow(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, quickToAct)
		host := startLoad(t, r.volume("db", loadVolume))
		host.check("start")
		host.flow(100)
		before := host.check("before")
		victim := r.busiest()
		victim.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpWriteAt || op.Kind == vfstest.OpSync {
				time.Sleep(300 * time.Millisecond)
			}
			return vfstest.Fault{}
		})
		r.AwaitStatus("a slow disk without leaders", slowPause, func(s clusterStatus) bool {
			return reported(s, victim).GetDiskSlow() != "" && reported(s, victim).GetLeaders() == 0
		})
		if pause := host.longestPause("the leaders move"); pause > slowPause {
			t.Errorf("I/O stood still for %v", pause)
		}
		host.flow(200)
		after := host.check("after")
		if was, is := before.Latency.Quantile(0.99), after.Latency.Quantile(0.99); is > 2*was+20*time.Millisecond {
			t.Errorf("p99 is %v, and was %v", is, was)
		}
		// Under load, the slow replica can fall 4 s behind for a moment, which the status reports. It must catch up by itself.
		r.AwaitStatus("the slow disk as the only problem", slowPause, func(s clusterStatus) bool {
			other := slices.ContainsFunc(s.GetAlarms(), func(a *metav1.Alarm) bool { return a.GetId() != "disk-slow" && a.GetId() != "replicas-lagging" })
			if other || reported(s, victim).GetLeaders() != 0 || !hasProblem(s, "is slow") {
				t.Fatalf("%v: %q", reported(s, victim), s.GetProblems())
			}
			return !hasProblem(s, "replica")
		})
		host.verify("with a slow disk")
	})
}

// TestDiskStuck blocks every change of the disk with the most leaders. Its heartbeats report that, and others lead within
// slowPause. When the disk responds again, its replicas catch up.
func TestDiskStuck(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, threeDisks, quickToAct)
		host := startLoad(t, r.volume("db", loadVolume))
		victim := r.busiest()
		stuck, release := context.WithCancel(t.Context())
		defer release()
		victim.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			if changes(op) {
				<-stuck.Done()
			}
			return vfstest.Fault{}
		})
		r.AwaitStatus("a stuck disk without leaders", slowPause, func(s clusterStatus) bool {
			c := reported(s, victim)
			return c.GetDiskSlow() != "" && c.GetDisk().GetStalledMs() >= 3000 && c.GetLeaders() == 0
		})
		host.flow(100)
		pause := host.longestPause("stuck")
		t.Logf("the longest operation took %v", pause)
		if c := reported(r.status(), victim); pause > slowPause || c.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_UP {
			t.Errorf("I/O stood still for %v: %v", pause, c)
		}
		release()
		r.AwaitStatus("the end of the stall", time.Minute, func(s clusterStatus) bool { return reported(s, victim).GetDisk().GetStalledMs() == 0 })
		r.awaitWhole()
		host.verify("released")
	})
}
