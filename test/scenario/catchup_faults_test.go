package scenario

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// These tests add a second fault to a catch-up.

// fill overwrites the whole volume.
func (s *scattered) fill() {
	s.t.Helper()
	data := slices.Repeat([]byte{byte(s.random.Uint32()) | 1}, mib)
	for at := int64(0); at < s.size; at += mib {
		_, err := s.host.WriteAt(data, at)
		must(s.t, err)
	}
}

// TestCatchUpFromManyLeaders: a disk takes only a few raft snapshots at a time. Those that it refuses meanwhile have not stalled.
func TestCatchUpFromManyLeaders(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newRack(t, "open chunkservers=5 metaservers=1 gateways=1 workers=0 metaserver.copysets-per-chunkserver=9", "chunkserver.checkpoint-every=1s", noRetention)
		r.run("volume create db --size 30MiB --chunk-size 1MiB")
		a := &absence{rack: r, host: r.Attach("db"), size: 30 * mib, times: 12}
		slow := r.Chunkservers[4]
		slow.Stop()
		time.Sleep(5 * time.Second)
		a.overwrite()
		time.Sleep(5 * time.Second)
		slow.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpWriteAt && op.Base() == "blocks" {
				time.Sleep(time.Duration(op.Length) * (20 * time.Second / mib))
			}
			return vfstest.Fault{}
		})
		restart(slow)
		r.awaitCatchUp(0)
		time.Sleep(10 * time.Second)
		for began := time.Now(); time.Since(began) < 2*waitMax; time.Sleep(5 * time.Second) {
			task := catchUpTask(r.status())
			if task == nil {
				break
			}
			if task.GetError() != "" {
				t.Fatalf("after %v: %v", time.Since(began), task)
			}
		}
		if !strings.Contains(slow.Log(), "too many incoming raft snapshots") {
			t.Error("no raft snapshot was refused")
		}
		r.healthy()
	})
}

// TestInterruptedCopyOnFullDisk: a disk that gets full frees the blocks of a raft snapshot that nobody resumes.
func TestInterruptedCopyOnFullDisk(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 24*mib, noRetention)
		leader, absent, follower := s.roles()
		absent.Stop()
		s.fill()
		s.outrunLog(1)
		written := slowDataFile(absent)
		restart(absent)
		s.await("a part of the raft snapshot", func() bool { return written.Load() > 8*mib })
		leader.Kill()
		follower.Kill()
		time.Sleep(10 * time.Second)
		incoming := func(status clusterStatus) uint64 { return reported(status, absent).GetSpace().GetIncoming() }
		if incoming(s.status()) == 0 {
			t.Fatal("nothing is kept for the next attempt")
		}

		must(t, absent.Disk.Fill(absent.Config.Reserve+32*mib))
		s.AwaitStatus("free blocks", 15*time.Second, func(status clusterStatus) bool { return incoming(status) == 0 })
		must(t, absent.Disk.Unfill())
		restart(leader)
		restart(follower)
		s.caughtUp()
	})
}

// TestCatchUpAcrossFailover: a new metaserver does not take a replica for caught up that lacks a few large writes.
func TestCatchUpAcrossFailover(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newAbsence(newRack(t, closed, oneCopyset, "chunkserver.checkpoint-every=10m"), 48*mib, 1)
		for _, m := range r.Machines {
			m.Supervise()
		}
		slow := r.Chunkservers[2]
		r.missWrites(slow)
		r.awaitCatchUp(0)
		r.restartMetaservers()
		for began := time.Now(); time.Since(began) < 20*time.Second; time.Sleep(250 * time.Millisecond) {
			s, err := r.Status()
			if err == nil && slices.Contains(s.GetOkToStop().GetMachines(), "machine-2") {
				t.Fatalf("%v after the failover, %v may stop", time.Since(began), s.GetOkToStop().GetMachines())
			}
		}
	})
}

// TestUpgradeStopsForRepeatedCopy: a copy that fails at the same point again and again makes no progress.
func TestUpgradeStopsForRepeatedCopy(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r := newAbsence(newRack(t, closed, oneCopyset, "chunkserver.checkpoint-every=1s"), 24*mib, 4)
		var upgrades []*testcluster.Upgrade
		for _, m := range r.Machines {
			upgrades = append(upgrades, m.Install("0.0.1-test"))
		}
		time.Sleep(3 * time.Second) // for their reports
		r.run("cluster upgrade start --accept-pause --machine-timeout 60s --wait=false")
		r.await("the first order", upgrades[1].Ordered)
		s := r.Chunkservers[1]
		r.missWrites(s)
		upgrades[1].Finish()
		for range 15 {
			time.Sleep(20 * time.Second)
			s.Kill()
			time.Sleep(15 * time.Second)
			restart(s)
			if u := r.status().GetUpgrade(); u.GetProblem() != "" {
				says(t, u.GetProblem(), "without progress, machine machine-2")
				return
			}
		}
		t.Errorf("the upgrade is %v", r.status().GetUpgrade())
	})
}
