package scenario

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file has the trigger of takeovers: hosts that wait for the other replica.

// takesOverWithin checks that a fault leads to a takeover in time, and returns when the survivor has all copysets.
func (r *witnessRack) takesOverWithin(limit time.Duration, fault func()) {
	r.t.Helper()
	before, began := r.takeovers(), time.Now()
	fault()
	for r.takeovers() == before && time.Since(began) < 2*time.Minute {
		time.Sleep(100 * time.Millisecond)
	}
	took := time.Since(began)
	r.t.Logf("the takeover came after %v", took)
	if took > limit {
		r.t.Errorf("the takeover came after %v, limit %v", took, limit)
	}
}

// rest ends the hosts' requests. They stay logged in.
func (r *witnessRack) rest() {
	r.stopHosts("before the idle time")
	time.Sleep(3 * time.Second)
}

// TestTwoReplicasLossyLink loses 30 % of the packets between the machines.
func TestTwoReplicasLossyLink(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.takesOverWithin(12*time.Second, func() { r.a.ImpairLink(r.b, simnet.Loss) })
		time.Sleep(30 * time.Second)
		r.longestPause("the losses")
		r.Heal()
		r.nothingIsLost()
	})
}

// TestTwoReplicasVerySlowDisk takes 1.9 s for each write, and so never stalls.
func TestTwoReplicasVerySlowDisk(t *testing.T) {
	for n := range 2 {
		t.Run(fmt.Sprint("machine-", n+1), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.takesOverWithin(30*time.Second, func() { r.Chunkservers[n].Disk.SetSyncDelay(1900 * time.Millisecond) })
				r.awaitAlone(r.Chunkservers[1-n])
				r.longestPause("the slow disk")
				r.pausedAtMost(unnoticed, "without it")
				r.setSyncDelay(0)
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasShutDownInTurn: the machine that stops first stays current, and serves with the witness.
func TestTwoReplicasShutDownInTurn(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.rest()
		for _, m := range []*testcluster.Machine{r.b, r.a, r.w} {
			r.shutDown(m)
			time.Sleep(30 * time.Second)
		}
		r.powerOn(r.b, r.w)
		r.hosts[1].start()
		r.awaitAlone(r.diskOf(r.b))
		r.hosts[1].verify("without machine-1")
		r.powerOn(r.a)
		r.nothingIsLost()
	})
}

// TestTwoReplicasIdleWithOneMachine: nothing is taken over, not for a scrub or a deletion either. The status and the stop checks say
// what is so, and the first request hardly waits.
func TestTwoReplicasIdleWithOneMachine(t *testing.T) {
	for _, name := range []string{"shut down", "power cut"} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.filledVolume("old", mib)
				r.rest()
				before := r.takeovers()
				if name == "shut down" {
					r.shutDown(r.b)
				} else {
					r.powerOff(r.b)
				}
				r.try(fmt.Sprint("chunkserver scrub ", r.id(r.diskOf(r.a))))
				time.Sleep(150 * time.Second) // later, the hosts' sessions would count
				status := r.run("cluster status")
				t.Log(status)
				says(t, status, r.b.Name)
				if r.takeovers() != before || strings.Contains(status, "no quorum") || strings.Contains(status, "salvage") {
					t.Errorf("%d takeovers, and the status is:\n%s", r.takeovers()-before, status)
				}
				r.refused("machine ok-to-stop " + r.a.Name)
				r.run("machine ok-to-stop " + r.b.Name)

				r.hosts = r.hosts[:1]
				r.hosts[0].start()
				r.pausedAtMost(3*time.Second, "the first requests")
				r.awaitAlone(r.diskOf(r.a))
				r.powerOn(r.b)
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasIdleAdministration: commands that need the copysets work while one machine of an idle pool is off.
func TestTwoReplicasIdleAdministration(t *testing.T) {
	for _, command := range []string{"snapshot create db-1 one", "volume resize db-1 --size 4MiB", "volume create new --size 2MiB", "disk remove 2 --yes"} {
		t.Run(command, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.rest()
				r.powerOff(r.b)
				time.Sleep(time.Minute)
				r.run(command)
			})
		})
	}
}

// TestTwoReplicasSurvivorCutFromWitness: the witness cannot hear the replica that has to take over, and steps down at once.
func TestTwoReplicasSurvivorCutFromWitness(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.w.ImpairLink(r.b, simnet.Down)
		time.Sleep(2 * time.Second)
		r.diskOf(r.a).Disk.SetFailed(true)
		r.pausedAtMost(takeoverPause, "the failed disk")
		r.awaitAlone(r.diskOf(r.b))
		r.Heal()
		r.diskOf(r.a).Disk.SetFailed(false)
		r.diskOf(r.a).Stop()
		r.diskOf(r.a).Start()
		r.nothingIsLost()
	})
}
