package scenario

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// This file has the planned work in a pool with two replicas.

// TestTwoReplicasReboots follows docs/tasks/reboot-a-machine.md. The other machine may stop only when both are current again.
func TestTwoReplicasReboots(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		peers := r.peerIDs()
		for _, m := range []*testcluster.Machine{r.a, r.b} {
			other := r.other(m)
			r.run("machine ok-to-stop %s --wait", m.Name)
			r.run("machine maintenance %s on", m.Name)
			r.awaitAlone(r.diskOf(other))
			time.Sleep(3 * time.Second) // the hosts follow their preferred paths at the next check
			r.shutDown(m)
			r.pausedAtMost(unnoticed, "the stop of "+m.Name)
			r.refused("machine ok-to-stop " + other.Name)

			r.diskOf(m).Cut(r.diskOf(other).Daemon) // it runs, but does not catch up
			r.powerOn(m)
			r.diskOf(m).AwaitReady()
			r.run("machine maintenance %s off", m.Name)
			r.refused("machine ok-to-stop " + other.Name)
			r.refused("machine maintenance " + other.Name + " on")
			r.Heal()
			r.run("machine ok-to-stop %s --wait", other.Name)
			r.awaitEach("both are current once the other may stop", 0, func(c *metav1.Copyset) bool { return len(c.GetTwoCopies().GetCurrent()) == 2 })
			r.pausedAtMost(takeoverPause, "the return of "+m.Name)
		}
		r.nothingIsLost()
		if now := r.peerIDs(); !slices.Equal(now, peers) {
			t.Errorf("replicas were rebuilt: the peers are %v, and were %v", now, peers)
		}
	})
}

// plannedPause restarts two chunkservers in turn, as an upgrade does, and returns the longest operation of the hosts.
func plannedPause(t *testing.T, settings string, redundant func(*rack)) (longest time.Duration) {
	r := &witnessRack{rack: newRack(t, closed, "gateways=2", settings)}
	redundant(r.rack)
	r.startHosts(40 * time.Millisecond)
	for _, s := range r.Chunkservers[:2] {
		s.Stop()
		longest = max(longest, r.longestPause("the stop of "+s.Name))
		restart(s)
		redundant(r.rack)
		longest = max(longest, r.longestPause("its return"))
	}
	r.stopHosts("at the end")
	return longest
}

// TestTwoReplicasPlannedStop: a stop without maintenance takes over first, so it pauses I/O no longer than with three replicas.
func TestTwoReplicasPlannedStop(t *testing.T) {
	// retryStep is the uncertainty of a measurement: whether a request meets the moment in which its leader changes.
	const retryStep = 20 * time.Millisecond
	testenv.Slow(t)
	t.Parallel()
	var two, three time.Duration
	simnet.Test(t, func(t *testing.T) { three = plannedPause(t, "", (*rack).healthy) })
	simnet.Test(t, func(t *testing.T) { two = plannedPause(t, twoDisks, (*rack).awaitBothCurrent) })
	if two > three+retryStep {
		t.Errorf("I/O pauses for %v with two replicas, and for %v with three", two, three)
	}
}

// TestTwoReplicasReturn: after ten minutes, a replica receives only the missed writes.
func TestTwoReplicasReturn(t *testing.T) {
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 32*mib, twoDisks)
		s.awaitBothCurrent()
		for n, stop := range []func(*testcluster.Daemon){(*testcluster.Daemon).Stop, (*testcluster.Daemon).Kill} {
			absent, survivor := s.Chunkservers[n], s.Chunkservers[1-n]
			stop(absent.Daemon)
			s.written = 0
			s.write(1400, 4096, 5*time.Minute)
			survivor.Kill()
			restart(survivor)
			s.write(100, 4096, 6*time.Minute)
			restart(absent)
			s.awaitBothCurrent()
			s.gotOnlyWrites(absent, 0)
		}
	})
}

// TestTwoReplicasReturnOverSlowLink: a few large missed writes take half a minute to copy. New writes do not wait for them.
func TestTwoReplicasReturnOverSlowLink(t *testing.T) {
	const writeMax = 3 * time.Second
	scenario(t, func(t *testing.T) {
		s := newScattered(t, 64*mib, twoDisks)
		s.awaitBothCurrent()
		absent := s.Chunkservers[1]
		absent.Stop()
		s.write(32, mib, time.Second)
		s.SetRate(10 * simnet.Mbit)
		s.slowest = 0
		restart(absent)
		s.write(100, 4096, 40*time.Second)
		if s.slowest > writeMax {
			t.Errorf("a write took %v", s.slowest)
		}
		s.awaitBothCurrent()
	})
}

// TestTwoReplicasReturnBeyondLog: without a log, a replica receives only the changed leaves, also after earlier takeovers.
func TestTwoReplicasReturnBeyondLog(t *testing.T) {
	scenario(t, func(t *testing.T) {
		const leaves = 8
		s := newScattered(t, 32*mib, twoDisks, noRetention)
		s.awaitBothCurrent()
		for n, absent := range s.Chunkservers {
			survivor := s.Chunkservers[1-n]
			time.Sleep(3 * time.Second) // for a checkpoint
			absent.Kill()
			s.outrunLog(leaves)
			restart(absent)
			s.awaitBothCurrent()
			s.compareAllReplicas()
			if sent := s.snapshotBytes(survivor); raftSnapshots(absent) != 1 || sent > leaves*leafBytes+s.size/1000 {
				t.Errorf("%s has got %d raft snapshots with %d bytes", absent.Name, raftSnapshots(absent), sent)
			}
		}
	})
}

// TestTwoReplicasChangeCount makes each change between one, two and three replicas under load. With two, either disk may then fail.
func TestTwoReplicasChangeCount(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t, "chunkservers=3")
		for step, replicas := range []int{1, 2, 3, 1, 3, 2} {
			phase := fmt.Sprintf("change %d, to %d replicas", step+1, replicas)
			r.run("pool set default --replicas %d --force", replicas)
			r.awaitEach(phase, waitMax, func(c *metav1.Copyset) bool {
				return hasVoters(c, replicas) && (c.GetTwoCopies() != nil) == (replicas == 2)
			})
			r.pausedAtMost(failPause, phase)
			if replicas != 2 {
				continue
			}
			r.awaitBothCurrent()
			victim := r.busiest()
			victim.Kill()
			r.pausedAtMost(takeoverPause, "a failure after "+phase)
			restart(victim)
			r.awaitBothCurrent()
			r.longestPause("the return")
		}
		r.nothingIsLost()
	})
}

// TestTwoReplicasFromOneMachine: a pool on two machines gets its second replica only by a command.
func TestTwoReplicasFromOneMachine(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed, "metaservers=3 chunkservers=1 metaserver.grow-replicas=true")
		host := startLoad(t, r.volume("db", loadVolume))
		second := r.AddChunkserver(r.Machines[1])
		time.Sleep(20 * time.Second)
		r.awaitEach("one replica", time.Minute, func(c *metav1.Copyset) bool { return hasVoters(c, 1) && c.GetTwoCopies() == nil })
		r.run("pool set default --replicas 2")
		r.awaitBothCurrent()
		r.Chunkservers[0].Kill()
		r.awaitAlone(second)
		host.flow(50)
		host.verify("on the second machine")
	})
}

// TestTwoReplicasVolumeWork takes snapshots, clones and backups, and moves a volume, with both replicas and with one. The
// replica that has missed half of that then serves all of it.
func TestTwoReplicasVolumeWork(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, "small", twoDisks)
		a, b := r.Chunkservers[0], r.Chunkservers[1]
		r.addPool(1024)
		host := startPausingLoad(t, r.volume("db", loadVolume), calmLoad)
		r.run("repository add r $DIR/repository --key-file $DIR/key")
		v := r.filledVolume("golden", 4*mib)
		snapshots := map[string][]byte{}
		var copies []*snapped
		work := func(name string) {
			v.write(mib/2, mib)
			snapshots[name] = v.take(name)
			r.run("volume clone golden@%s clone-%[1]s", name)
			clone := r.attach("clone-"+name, snapshots[name])
			clone.write(0, 8192)
			v.run("backup create VOL --wait")
			r.run("backup restore golden@latest --to restored-%s --wait", name)
			copies = append(copies, clone, r.attach("restored-"+name, snapshots[name]))
			v.unmap(2*mib, mib/2)
			r.run("volume flatten clone-%s --wait", name)
			v.run("volume move VOL --wait --pool fast")
			v.run("volume move VOL --wait --pool default")
			v.whole("after the moves")
		}
		work("both")
		b.Kill()
		r.awaitAlone(a)
		work("alone")
		restart(b)
		r.awaitBothCurrent()
		r.compareAllReplicas()

		a.Kill()
		for name, want := range snapshots {
			if !bytes.Equal(v.streamed(name), want) {
				t.Errorf("snapshot %s has other bytes", name)
			}
		}
		for _, c := range append(copies, v) {
			c.whole("on the returned replica")
		}
		host.verify("on the returned replica")
	})
}

// TestTwoReplicasReplaceDisks replaces a disk that works, drains another one, and replaces one that is lost. Only new disks remain.
func TestTwoReplicasReplaceDisks(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.script.Must("agent machine-2")
		r.script.Must("drive machine-2 NEW plug")
		r.awaitBothCurrent()
		r.longestPause("the start of the agent")
		r.run("disk replace 2 NEW --yes")
		r.awaitBothCurrent()
		r.pausedAtMost(failPause, "the replacement")

		spare := r.AddChunkserver(r.a)
		r.run("disk remove 1")
		r.Chunkservers[0].Kill()
		r.awaitBothCurrent()
		r.pausedAtMost(failPause, "the drain")

		lost := r.id(spare)
		spare.LoseDisk()
		r.pausedAtMost(takeoverPause, "the loss")
		restart(spare)
		r.awaitEach("the rebuild", waitMax, func(c *metav1.Copyset) bool {
			return !slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() == lost })
		})
		r.pausedAtMost(failPause, "the rebuild")
		r.nothingIsLost()
	})
}

// TestTwoReplicasFaultDuringMove kills each disk that takes part in a drain, at several of its steps.
func TestTwoReplicasFaultDuringMove(t *testing.T) {
	long(t)
	for victim, name := range []string{"the other replica", "the source", "the destination"} {
		for _, after := range []time.Duration{time.Second, 2500 * time.Millisecond, 4 * time.Second, 6 * time.Second} {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				scenario(t, func(t *testing.T) {
					r := newWitnessRack(t, "metaserver.balance=false")
					r.AddChunkserver(r.b)
					r.setSyncDelay(20 * time.Millisecond)
					r.run("disk remove 2 --no-wait")
					time.Sleep(after)
					r.Chunkservers[victim].Kill()
					time.Sleep(15 * time.Second)
					r.Chunkservers[victim].Start()
					r.awaitEach("the drain", waitMax, func(c *metav1.Copyset) bool {
						return !slices.ContainsFunc(c.GetPeers(), func(p *metav1.Peer) bool { return p.GetChunkserver() == 2 })
					})
					r.nothingIsLost()
				})
			})
		}
	}
}

// TestTwoReplicasShutdown: the chunkservers of a shutdown stop one after the other without a takeover, so either can start alone.
func TestTwoReplicasShutdown(t *testing.T) {
	for last := range 2 {
		t.Run(fmt.Sprint("machine-", last+1, " starts last"), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.stopHosts("before")
				ended := r.background(t.Context(), io.Discard, "cluster shutdown --yes --force")
				time.Sleep(2 * time.Second)
				for _, g := range r.Gateways {
					g.Stop()
				}
				for _, s := range r.Chunkservers {
					time.Sleep(8 * time.Second)
					s.Stop()
				}
				if n := r.takeovers(); n > 0 {
					t.Errorf("the shutdown has caused %d takeovers", n)
				}
				time.Sleep(8 * time.Second)
				for _, m := range r.Machines {
					r.shutDown(m)
				}
				<-ended // it has lost its metaservers, or has seen the end

				r.powerOn(r.Machines[1-last], r.w)
				for _, host := range r.hosts {
					host.start()
				}
				r.pausedAtMost(time.Minute, "the start of two machines")
				r.powerOn(r.Machines[last])
				r.nothingIsLost()
			})
		})
	}
}
