package scenario

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file has the faults of the network between the two storage machines of a pool with two replicas.

const (
	// partitionPause limits the pause of a multipath host when the link between the machines fails.
	partitionPause = 15 * time.Second
	// winnerPause limits it for a host at the gateway of the machine that continues.
	winnerPause = 10 * time.Second
)

// TestTwoReplicasPartition: both storage machines reach the witness, but not each other. One of them gets all copysets and hosts.
func TestTwoReplicasPartition(t *testing.T) {
	for _, fault := range []simnet.Fault{simnet.Down, simnet.NoSend, simnet.NoReceive, simnet.LargePackets, simnet.LargePacketsIn} {
		t.Run(string(fault), func(t *testing.T) {
			if fault != simnet.Down && fault != simnet.LargePackets {
				long(t)
			}
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.activate(r.w)
				r.a.ImpairLink(r.b, fault)
				time.Sleep(30 * time.Second)
				r.awaitAlone(r.diskOf(r.a))
				if pause := r.hosts[0].longestPause("at the winner"); pause > winnerPause {
					t.Errorf("the host at the winner has waited for %v", pause)
				}
				r.pausedAtMost(partitionPause, "the partition")
				time.Sleep(time.Minute)
				r.pausedAtMost(unnoticed, "with one copy")

				r.Heal()
				r.awaitBothCurrent()
				r.pausedAtMost(unnoticed, "the return")
				r.nothingIsLost()
			})
		})
	}
}

// TestTwoReplicasPartitionFollowsHosts: the machine wins at whose gateway the only host is logged in.
func TestTwoReplicasPartitionFollowsHosts(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		r.activate(r.w)
		r.Gateways[0].Stop()
		r.startHosts(calmLoad)
		r.a.ImpairLink(r.b, simnet.Down)
		r.awaitAlone(r.diskOf(r.b))
		r.pausedAtMost(winnerPause, "the partition")
		r.Heal()
		r.Gateways[0].Start()
		r.nothingIsLost()
	})
}

// TestTwoReplicasPartitionBesideOneReplica: the loser's hosts leave, although it still reaches a disk of a pool with one replica.
func TestTwoReplicasPartitionBesideOneReplica(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.run("pool create scratch --replicas 1")
		for _, m := range []*testcluster.Machine{r.a, r.b} {
			r.AddChunkserver(m, func(s *testcluster.Chunkserver) { s.Config.Pool = "scratch" })
		}
		r.healthy()
		r.volume("tmp", loadVolume+" --pool scratch")
		r.a.ImpairLink(r.b, simnet.Down)
		time.Sleep(time.Minute)
		r.Heal()
		r.pausedAtMost(partitionPause, "the partition")
		r.nothingIsLost()
	})
}

// TestTwoReplicasBadPort: the machine loses whose own links are at fault, whichever it is. It serves nothing stale, and its hosts
// leave even if it hears of no takeover.
func TestTwoReplicasBadPort(t *testing.T) {
	for place, impair := range map[string]func(*testcluster.Machine, simnet.Fault){
		"machines": (*testcluster.Machine).Impair, "port": (*testcluster.Machine).ImpairPort,
	} {
		for _, fault := range []simnet.Fault{simnet.Down, simnet.NoSend, simnet.NoReceive, simnet.LargePackets, simnet.LargePacketsIn} {
			for n := range 2 {
				t.Run(fmt.Sprint(place, "/", fault, "/machine-", n+1), func(t *testing.T) {
					if n == 1 || place == "port" || fault != simnet.Down && fault != simnet.LargePackets {
						long(t)
					}
					scenario(t, func(t *testing.T) {
						r := newWitnessRack(t)
						r.activate(r.w)
						impair(r.Machines[n], fault)
						time.Sleep(time.Minute)
						r.awaitAlone(r.diskOf(r.other(r.Machines[n])))
						r.pausedAtMost(partitionPause, "the fault")
						r.Heal()
						r.nothingIsLost()
					})
				})
			}
		}
	}
}

// TestTwoReplicasFlapping: a link or a disk that comes and goes causes one takeover at most, and the pool recovers by itself afterwards.
func TestTwoReplicasFlapping(t *testing.T) {
	flaps := map[string]func(*witnessRack){
		"late link": func(r *witnessRack) {
			r.diskOf(r.a).Delay(r.diskOf(r.b).Daemon, 2*time.Second)
			time.Sleep(time.Minute)
		},
		"disk": func(r *witnessRack) {
			for turn := range 8 {
				release := stall(r.t, r.diskOf(r.b))
				time.Sleep(7 * time.Second)
				release()
				time.Sleep(time.Duration(turn+1) * 3 * time.Second)
			}
		},
	}
	for _, fault := range []simnet.Fault{simnet.FlapFast, simnet.Flap, simnet.FlapSlow, simnet.Loss} {
		flaps["link/"+string(fault)] = func(r *witnessRack) {
			r.a.ImpairLink(r.b, fault)
			time.Sleep(2 * time.Minute)
		}
		flaps["machine/"+string(fault)] = func(r *witnessRack) {
			r.a.Impair(fault)
			time.Sleep(2 * time.Minute)
		}
	}
	for name, flap := range flaps {
		t.Run(name, func(t *testing.T) {
			if name != "disk" && name != "link/flap-slow" {
				long(t)
			}
			scenario(t, func(t *testing.T) {
				r := newWitnessRack(t)
				r.activate(r.w)
				before := r.takeovers()
				flap(r)
				r.Heal()
				r.pausedAtMost(partitionPause, "flapping")
				r.nothingIsLost()
				if n := r.takeovers() - before; n > uint64(len(r.copysets())) {
					t.Errorf("%d takeovers in %d copysets", n, len(r.copysets()))
				}
			})
		})
	}
}

// TestTwoReplicasDisksStallInTurn: the next stall meets each step of a return.
func TestTwoReplicasDisksStallInTurn(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		for turn := range 3 {
			release := stall(t, r.Chunkservers[turn%2])
			time.Sleep(7 * time.Second)
			release()
			time.Sleep(30*time.Second + time.Duration(turn)*200*time.Millisecond)
		}
		r.longestPause("the stalls")
		r.nothingIsLost()
	})
}

// TestTwoReplicasShortLinkOutages: only the link between the two fails, so both report it. Up to 3 s cause no takeover.
func TestTwoReplicasShortLinkOutages(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newWitnessRack(t)
		r.activate(r.w)
		for n, lasts := range []time.Duration{time.Second, 2 * time.Second, 2500 * time.Millisecond, 3 * time.Second, 3 * time.Second} {
			name := fmt.Sprint("down for ", lasts)
			r.withoutTakeover(name, func() {
				time.Sleep(time.Duration(n) * 130 * time.Millisecond)
				r.a.ImpairLink(r.b, simnet.Down)
				time.Sleep(lasts)
				r.Heal()
				time.Sleep(10 * time.Second)
			})
			r.pausedAtMost(clusterOutagePauseMax+loginAgainTakes, name)
		}
		r.nothingIsLost()
	})
}

// TestTwoReplicasPartitionDuringReturn: the returning machine has the active metaserver, and is current in all copysets but one.
// The other machine has all data, and gets all copysets, also the second time.
func TestTwoReplicasPartitionDuringReturn(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		r.activate(r.a)
		r.run("volume create big --size 16MiB --chunk-size 16MiB")
		big := r.Attach("big")
		r.startHosts(calmLoad)
		for range 2 {
			r.activate(r.a)
			r.rest() // so that only one copyset misses writes

			returning := r.diskOf(r.a)
			returning.Stop()
			for n := range int64(12) {
				_, err := big.WriteAt(slices.Repeat([]byte{1}, mib), n*mib)
				must(t, err)
			}
			time.Sleep(2 * time.Second) // those writes took no time, and would count as in flight
			r.a.Port().SetRate(8 * simnet.Mbit)
			restart(returning)
			r.await("the middle of the return", func() bool {
				behind := slices.DeleteFunc(r.copysets(), func(c *metav1.Copyset) bool { return len(c.GetTwoCopies().GetCurrent()) == 2 })
				return len(behind) == 1
			})
			if r.Active().Machine != r.a {
				t.Fatal("the active metaserver has moved")
			}

			for _, host := range r.hosts {
				host.start()
			}
			r.a.ImpairLink(r.b, simnet.Down)
			r.a.Port().SetRate(simnet.Gbit)
			cut := time.Now()
			r.awaitAlone(r.diskOf(r.b))
			if took := time.Since(cut); took > partitionPause {
				t.Errorf("the takeover has taken %v", took)
			}
			r.pausedAtMost(2*machinePause, "the partition") // a host may be sent to the losing gateway before the metaserver has moved
			r.Heal()
			time.Sleep(time.Minute)
			r.awaitBothCurrent()
		}
		r.nothingIsLost()
	})
}
