package scenario

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// In these tests a slow disk stands for a large copyset: it needs slowCopy for a volume.
const slowCopy = 96 * time.Second

// slowDown makes a chunkserver write size bytes to its data file in slowCopy.
func slowDown(s *testcluster.Chunkserver, size uint64) {
	busy := make(chan struct{}, 1)
	s.Disk.SetFault(func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpWriteAt && op.Base() == "blocks" {
			busy <- struct{}{}
			time.Sleep(slowCopy / time.Duration(size) * time.Duration(op.Length))
			<-busy
		}
		return vfstest.Fault{}
	})
}

// absence is a cluster with the volume db, whose host writes while a chunkserver is away.
type absence struct {
	*rack
	host *testcluster.Host
	// size is that of the volume, and times how often the host overwrites it.
	size  uint64
	times int
}

func newAbsence(r *rack, size uint64, times int) *absence {
	r.CreateVolume("db", int64(size))
	return &absence{rack: r, host: r.Attach("db"), size: size, times: times}
}

func (r *absence) overwrite() {
	r.t.Helper()
	data := bytes.Repeat([]byte{1}, mib)
	for range r.times {
		for at := int64(0); at < int64(r.size); at += mib {
			_, err := r.host.WriteAt(data, at)
			must(r.t, err)
		}
	}
}

// missWrites stops a chunkserver during the writes, and starts it with a slow disk.
func (r *absence) missWrites(s *testcluster.Chunkserver) {
	r.t.Helper()
	s.Stop()
	r.overwrite()
	time.Sleep(5 * time.Second) // for a checkpoint
	slowDown(s, r.size)
	restart(s)
}

// catchUpTask returns the catch-up in a status, or nil.
func catchUpTask(s clusterStatus) *metav1.Task {
	for _, task := range s.GetTasks() {
		if task.GetKind() == "catch-up" {
			return task
		}
	}
	return nil
}

// awaitCatchUp waits until the status has a catch-up that has received some bytes.
func (r *rack) awaitCatchUp(done uint64) clusterStatus {
	r.t.Helper()
	return r.AwaitStatus("a catch-up", slowCopy, func(s clusterStatus) bool { return catchUpTask(s).GetDone() >= done })
}

// forBothWays runs f for a catch-up from the log, and for one by a raft snapshot. A follower acknowledges up to 32 MiB of the
// log at a time, so that volume is larger.
func forBothWays(t *testing.T, f func(*testing.T, *absence)) {
	for _, way := range []struct {
		name, setting string
		size          uint64
		times         int
	}{
		{"log", "chunkserver.checkpoint-every=10m", 128 * mib, 1},
		{"raft snapshot", "chunkserver.checkpoint-every=1s " + noRetention, 24 * mib, 2},
	} {
		t.Run(way.name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, closed, oneCopyset, way.setting)
				f(t, newAbsence(r, way.size, way.times))
				installed := func(s *testcluster.Chunkserver) bool { return strings.Contains(s.Log(), "raft snapshot installed") }
				if slices.ContainsFunc(r.Chunkservers, installed) == (way.name == "log") {
					t.Error("the replica has caught up in the other way")
				}
			})
		})
	}
}

// TestRebootShowsCatchUp follows docs/tasks/reboot-a-machine.md.
func TestRebootShowsCatchUp(t *testing.T) {
	forBothWays(t, func(t *testing.T, r *absence) {
		r.run("machine maintenance machine-3 on --for 1h")
		r.missWrites(r.Chunkservers[2])
		r.run("machine maintenance machine-3 off")
		waited := r.background(t.Context(), io.Discard, "machine ok-to-stop machine-2 --wait")

		s := r.awaitCatchUp(r.size / 2)
		expected := time.Now().Add(time.Duration(s.GetOkToStop().GetSecondsLeft()) * time.Second)
		if total := catchUpTask(s).GetTotal(); total < r.size*3/4 || total > r.size*5/4 {
			t.Errorf("the catch-up has %d bytes", total)
		}
		says(t, r.run("cluster status"), "catch-up of pool default", "only machine-3; machine-2 after the catch-up, in about")
		says(t, r.run("cluster status -o json"), `"after_catch_up"`, `"replicas_estimated"`)
		r.refused("machine maintenance machine-2 on", "is catching up", "ashlar cluster tasks")

		must(t, <-waited)
		if late := time.Since(expected); late.Abs() > slowCopy/3 {
			t.Errorf("the catch-up has ended %v later than estimated", late)
		}
		s = r.status()
		if catchUpTask(s) != nil || !slices.Contains(s.GetOkToStop().GetMachines(), "machine-2") {
			t.Errorf("the status is %v", s)
		}

		r.Chunkservers[1].Kill()
		began := time.Now()
		_, err := r.host.WriteAt(make([]byte, 4096), 0)
		must(t, err)
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("without the next machine, a write has taken %v", took)
		}
	})
}

// TestLeaderFailsDuringCatchUp: two of three chunkservers are up and elect a leader, but writes wait for the catch-up.
func TestLeaderFailsDuringCatchUp(t *testing.T) {
	forBothWays(t, func(t *testing.T, r *absence) {
		r.missWrites(r.Chunkservers[2])
		r.awaitCatchUp(mib)
		for _, s := range r.Chunkservers[:2] {
			if r.copysets()[0].GetLeader() == r.id(s) {
				s.Kill()
				break
			}
		}

		s := r.AwaitStatus("a stopped copyset", 15*time.Second, func(s clusterStatus) bool { return s.GetCopysetsWithoutQuorum() == 1 })
		says(t, r.run("cluster status"), "Critical", "when the others have caught up")
		if machines := s.GetOkToStop().GetMachines(); slices.Contains(machines, "machine-3") {
			t.Errorf("%v may stop", machines)
		}
		_, err := r.host.WriteAt(make([]byte, 4096), 0)
		must(t, err)
		r.awaitImpact("I/O continues.", 10*time.Second)
	})
}

// TestUpgradeWaitsWhileBytesMove: one replica needs much longer than the timeout of its machine. The upgrade stops only
// when its catch-up stalls, and continues after the repair.
func TestUpgradeWaitsWhileBytesMove(t *testing.T) {
	forBothWays(t, func(t *testing.T, r *absence) {
		var upgrades []*testcluster.Upgrade
		for _, m := range r.Machines {
			upgrades = append(upgrades, m.Install("0.0.1-test"))
		}
		time.Sleep(3 * time.Second) // for their reports
		r.run("cluster upgrade start --accept-pause --machine-timeout 40s --wait=false")
		r.await("the first order", upgrades[1].Ordered)
		s := r.Chunkservers[1]
		r.missWrites(s)
		upgrades[1].Finish()

		time.Sleep(50 * time.Second)
		progress := r.status().GetUpgrade()
		says(t, progress.GetStep(), "Machine machine-2: its replicas are catching up (", "MiB")

		s.Cut(r.Chunkservers[0].Daemon)
		s.Cut(r.Chunkservers[2].Daemon)
		status := r.AwaitStatus("a stalled catch-up", waitMax, func(s clusterStatus) bool { return catchUpTask(s).GetError() != "" })
		says(t, catchUpTask(status).GetError(), "has stopped catching up")
		if status.GetUpgrade().GetState() != apistate.UpgradeStopped || upgrades[2].Ordered() {
			t.Fatalf("the upgrade is %v", status.GetUpgrade())
		}
		says(t, status.GetUpgrade().GetProblem(), "After 40s without progress, machine machine-2")
		says(t, status.GetUpgrade().GetRemedy(), "ashlar cluster upgrade resume")

		r.Heal()
		slowDown(s, r.size)
		r.run("cluster upgrade resume --wait=false")
		r.await("the second order", upgrades[2].Ordered)
		if task := catchUpTask(r.status()); task != nil {
			t.Errorf("the next machine restarts during %v", task)
		}
	})
}

// TestDrainWaitsWhileBytesMove: a drain of one large replica shows its bytes, and is not taken for stalled.
func TestDrainWaitsWhileBytesMove(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newAbsence(newRack(t, threeDisks, oneCopyset), 24*mib, 1)
		r.overwrite()
		slowDown(r.addDisk("zone-4"), r.size)
		began := time.Now()
		result := r.try("disk remove 1")
		must(t, result.Err)
		says(t, result.Stderr, "of 24MiB copied, about")
		if strings.Contains(result.Stderr, "no progress") || time.Since(began) < slowCopy/2 {
			t.Errorf("after %v: %s", time.Since(began), result.Stderr)
		}
	})
}
