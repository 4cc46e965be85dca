package scenario

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file has the place of the active metaserver in a cluster with a witness.

// witnessWait is how long a witness has to work before it becomes active, and handOverMax adds the time for that.
const witnessWait, handOverMax = time.Minute, witnessWait + 10*time.Second

// newSupervisedWitnessRack starts an idle cluster whose machines probe each other. The active metaserver is on a.
func newSupervisedWitnessRack(t *testing.T, settings ...string) *witnessRack {
	r := newIdleWitnessRack(t, append([]string{"gateways=1"}, settings...)...)
	for _, m := range r.Machines {
		m.Supervise()
	}
	return r
}

// terms returns how often a metaserver has become active.
func (r *witnessRack) terms() int { return strings.Count(r.Log(), "\tactive\t") }

// becomesActive waits for a machine's metaserver, and checks that no other one has been active in between.
func (r *witnessRack) becomesActive(m *testcluster.Machine, limit time.Duration) {
	r.t.Helper()
	before, began := r.terms(), time.Now()
	for r.Active().Machine != m {
		if time.Since(began) > limit {
			r.t.Fatalf("the metaserver of %s is not active after %v", m.Name, limit)
		}
		time.Sleep(250 * time.Millisecond)
	}
	if n := r.terms() - before; n != 1 {
		r.t.Errorf("%d metaservers have become active, instead of only that of %s", n, m.Name)
	}
}

// staysActive checks that no metaserver becomes active during an event.
func (r *witnessRack) staysActive(name string, event func()) {
	r.t.Helper()
	r.Active()
	before := r.terms()
	event()
	if n := r.terms() - before; n != 0 {
		r.t.Errorf("%s: %d metaservers have become active", name, n)
	}
}

func sleeps(d time.Duration) func() { return func() { time.Sleep(d) } }

// TestWitnessBecomesActive: the witness wins although another standby is before it, and again after its reboot. Hosts notice nothing.
func TestWitnessBecomesActive(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t)
		r.awaitBothCurrent()
		r.startHosts(2 * calmLoad)
		r.withoutTakeover("the changes of the active metaserver", func() {
			r.becomesActive(r.w, handOverMax)
			r.staysActive("on the witness", sleeps(10*time.Second))
			says(t, r.run("cluster events"), "meta-3 took over from meta-1")

			r.run("machine maintenance %s on", r.w.Name)
			r.shutDown(r.w)
			r.Active()
			r.powerOn(r.w)
			r.run("machine maintenance %s off", r.w.Name)
			r.staysActive("the witness is new", sleeps(witnessWait-5*time.Second))
			r.becomesActive(r.w, 2*witnessWait)
		})
		r.pausedAtMost(unnoticed, "the changes of the active metaserver")
		if events := r.run("cluster events --kind alarm"); strings.Contains(events, "meta-2") {
			t.Errorf("the standby that had to join again has caused an alarm:\n%s", events)
		}
	})
}

// TestWitnessStaysStandby: nobody steps down for a witness that cannot do better, or at a bad time. It becomes active afterwards.
func TestWitnessStaysStandby(t *testing.T) {
	const lasts = witnessWait + 20*time.Second
	during := func(fault func(*witnessRack)) func(*witnessRack) {
		return func(r *witnessRack) {
			fault(r)
			time.Sleep(lasts)
			r.Heal()
		}
	}
	for name, event := range map[string]func(*witnessRack){
		"it restarts": func(r *witnessRack) {
			for range 3 {
				r.Metaservers[2].Kill()
				r.Metaservers[2].Start()
				time.Sleep(lasts / 2)
			}
		},
		"its link flaps":           during(func(r *witnessRack) { r.w.Impair(simnet.FlapSlow) }),
		"it misses a machine":      during(func(r *witnessRack) { r.w.ImpairLink(r.b, simnet.Down) }),
		"it loses large packets":   during(func(r *witnessRack) { r.w.ImpairLink(r.b, simnet.LargePackets) }),
		"it reaches etcd too late": during(func(r *witnessRack) { simnet.Current().Delay(r.Metaservers[2].Node, r.Etcd.Node, 3*time.Second) }),
		"maintenance": func(r *witnessRack) {
			r.run("machine maintenance %s on", r.w.Name)
			time.Sleep(lasts)
			r.run("machine maintenance %s off", r.w.Name)
		},
		"upgrade": func(r *witnessRack) {
			for _, m := range r.Machines {
				m.Install("next")
			}
			time.Sleep(3 * time.Second)
			r.run("cluster upgrade start --wait=false")
			time.Sleep(lasts)
			r.run("cluster upgrade cancel")
		},
		"shutdown": func(r *witnessRack) {
			ended := r.background(r.t.Context(), io.Discard, "cluster shutdown --yes --force")
			time.Sleep(lasts)
			r.run("cluster shutdown --cancel")
			<-ended
		},
		"a takeover may be needed": func(r *witnessRack) {
			r.CreateVolume("db", 4*mib)
			host := r.Attach("db")
			time.Sleep(lasts / 2)
			defer time.AfterFunc(lasts/2, stall(r.t, r.Chunkservers...)).Stop()
			_, _ = host.WriteAt(make([]byte, 4096), 0) // it may time out
		},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newSupervisedWitnessRack(t)
				r.awaitBothCurrent()
				r.staysActive(name, func() { event(r) })
				r.becomesActive(r.w, 3*witnessWait)
			})
		})
	}
}

// TestNoWitnessWithThreeReplicas: without a pool with two replicas, a machine with only the role metaserver is not preferred.
func TestNoWitnessWithThreeReplicas(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := &witnessRack{rack: newRack(t, closed)}
		w := r.AddWitness()
		r.staysActive("three replicas", sleeps(2*witnessWait))
		r.run("pool set default --replicas 2 --force")
		r.becomesActive(w, 2*witnessWait)
	})
}

// TestWitnessFailsWhenActive: the attempts become rare if the witness fails each time. One that has stayed active starts afresh.
func TestWitnessFailsWhenActive(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newIdleWitnessRack(t, "gateways=0")
		witness := r.Metaservers[2]
		r.Metaservers[1].Stop() // each process counts its own attempts
		restartWitness := func() {
			witness.Kill()
			witness.Start()
			r.becomesActive(r.a, 10*time.Second)
		}
		r.becomesActive(r.w, handOverMax)
		for _, wait := range []time.Duration{2 * witnessWait, 4 * witnessWait} {
			restartWitness()
			r.staysActive("after a failure", sleeps(wait-time.Second))
			r.becomesActive(r.w, 10*time.Second)
		}
		r.staysActive("the witness works", sleeps(11*time.Minute))
		restartWitness()
		r.becomesActive(r.w, handOverMax)
	})
}

// TestCutOffWitnessStepsDown: an active witness that reaches etcd, but not all machines, hands the role back and does not get it again.
func TestCutOffWitnessStepsDown(t *testing.T) {
	for name, cut := range map[string]func(*witnessRack){
		"one machine":   func(r *witnessRack) { r.w.ImpairLink(r.b, simnet.Down) },
		"both machines": func(r *witnessRack) { r.w.ImpairLink(r.a, simnet.Down); r.w.ImpairLink(r.b, simnet.Down) },
		"a chunkserver": func(r *witnessRack) { r.diskOf(r.b).Cut(r.Metaservers[2].Daemon) },
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newSupervisedWitnessRack(t)
				r.activate(r.w)
				r.withoutTakeover(name, func() {
					cut(r)
					time.Sleep(35 * time.Second)
					if r.Active().Machine == r.w {
						t.Fatal("the witness is still active")
					}
					if name != "a chunkserver" { // only another attempt can find that
						r.staysActive("the link is still down", sleeps(2*witnessWait))
					}
					r.Heal()
				})
			})
		})
	}
}

// TestWitnessStaysActive: a storage machine that is off, cut off or briefly silent is no reason to leave the witness.
func TestWitnessStaysActive(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newSupervisedWitnessRack(t)
		r.activate(r.w)
		for name, fault := range map[string]func(){
			"a short outage": func() { testcluster.Outage(3*time.Second, r.Ports()...) },
			"a power cut":    func() { r.powerOff(r.b) },
			"an isolation":   r.b.Partition,
			"a partition":    func() { r.a.ImpairLink(r.b, simnet.Down) },
		} {
			r.staysActive(name, func() {
				fault()
				time.Sleep(40 * time.Second)
				r.Heal()
				r.powerOn(r.b)
				r.awaitBothCurrent()
			})
		}
	})
}

// TestWitnessRestartsInPartition: the loser's metaserver has become active, and does not reach the only current replicas.
// It steps down for the witness, or the winner's chunkserver could not start again.
func TestWitnessRestartsInPartition(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newSupervisedWitnessRack(t)
		r.activate(r.w)
		db := r.volume("db", "4M")
		r.a.ImpairLink(r.b, simnet.Down)
		r.readAlone(db, r.diskOf(r.a))
		for _, m := range []*testcluster.Metaserver{r.Metaservers[0], r.Metaservers[2]} {
			m.Stop()
			m.Start()
		}
		if r.Active().Machine != r.b {
			t.Fatal("the loser's metaserver is not active")
		}
		r.becomesActive(r.w, 3*witnessWait)
		r.staysActive("the link is still down", sleeps(time.Minute))
	})
}

// TestWitnessStaysActiveBesideBadPort: no other metaserver would reach that machine any better.
func TestWitnessStaysActiveBesideBadPort(t *testing.T) {
	for _, fault := range []simnet.Fault{simnet.LargePackets, simnet.LargePacketsIn} {
		t.Run(string(fault), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newSupervisedWitnessRack(t)
				r.activate(r.w)
				time.Sleep(5 * time.Second) // the machines report their addresses
				r.staysActive("a bad port", func() {
					r.a.Impair(fault)
					time.Sleep(time.Minute)
				})
			})
		})
	}
}
