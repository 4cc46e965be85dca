package scenario

import (
	"fmt"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// relayPauseMax limits the pause of a host whose gateway has a faulty link to a leader.
const relayPauseMax = 5 * time.Second

// spread returns a volume that has chunks in all copysets.
func (r *rack) spread() *snapped {
	r.script.Must("wait ashlar volume create spread --size 2MiB --chunk-size 64KiB")
	v := r.attach("spread", make([]byte, 2*mib))
	v.write(0, mib)
	return v
}

// keepWriting writes for the given time, and fails if a write waits longer than limit.
func (v *snapped) keepWriting(d, limit time.Duration) {
	v.t.Helper()
	var longest time.Duration
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		began := time.Now()
		v.write(0, mib)
		longest = max(longest, time.Since(began))
	}
	v.t.Logf("the longest write took %v", longest)
	if longest > limit {
		v.t.Errorf("a write took %v", longest)
	}
}

// leads fails unless a chunkserver leads a copyset.
func (r *rack) leads(s *testcluster.Chunkserver) {
	r.t.Helper()
	if reported(r.status(), s).GetLeaders() == 0 {
		r.t.Fatalf("%s leads no copyset", s.Name)
	}
}

// withoutRelay restarts a chunkserver as one that refuses to relay.
func (r *rack) withoutRelay(s *testcluster.Chunkserver) {
	s.Stop()
	s.NoRelay = true
	s.Start()
	r.healthy()
	time.Sleep(time.Minute) // leaders return to it
}

// TestRelay: a gateway continues, with or without a metaserver, when the link between its machine and that of a leader
// fails.
func TestRelay(t *testing.T) {
	for _, fault := range simnet.Faults {
		for _, metaserver := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/metaserver=%v", fault, metaserver), func(t *testing.T) {
				long(t)
				scenario(t, func(t *testing.T) {
					r := newRack(t, closed)
					v := r.spread()
					if !metaserver {
						for _, m := range r.Metaservers {
							m.Kill()
						}
					}
					r.Machines[0].ImpairLink(r.Machines[2], fault)
					limit := relayPauseMax
					if fault == simnet.Loss { // the link is kept while it makes progress, and random loss has no bound
						limit = 15 * time.Second
					}
					v.keepWriting(15*time.Second, limit)
					v.whole("relayed")
				})
			})
		}
	}
}

// TestRelayedGatewayIsNotCutOff: a gateway that reaches only one chunkserver serves all copysets through it, also with
// encrypted streams. The status reports the links.
func TestRelayedGatewayIsNotCutOff(t *testing.T) {
	mainScenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		v := r.spread()
		r.run("cluster set encrypt-data on")
		time.Sleep(5 * time.Second)
		r.Gateways[0].Cut(r.Chunkservers[0].Daemon)
		r.Gateways[0].Cut(r.Chunkservers[2].Daemon)
		v.keepWriting(10*time.Second, relayPauseMax)
		v.whole("relayed")
		says(t, r.AwaitAlarm(alarm.Unreached.ID, time.Second).GetText(), r.Gateways[0].Name)
		for _, s := range r.Chunkservers {
			r.leads(s)
		}
	})
}

// TestRelayOfMetaserver: the active metaserver takes a snapshot although it cannot reach a leader.
func TestRelayOfMetaserver(t *testing.T) {
	scenario(t, func(t *testing.T) {
		r := newRack(t, closed)
		v := r.spread()
		r.Active().Cut(r.Chunkservers[2].Daemon)
		time.Sleep(5 * time.Second)
		want := v.take("during")
		r.Heal()
		r.healthy()
		v.exported("during", want)
	})
}

// TestRelayInMixedCluster: a gateway passes over a chunkserver that refuses to relay. If all refuse, the metaserver moves
// the leaders.
func TestRelayInMixedCluster(t *testing.T) {
	for _, refusing := range []int{1, 2} {
		t.Run(fmt.Sprint(refusing, " refusing"), func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r := newRack(t, closed)
				for _, s := range r.Chunkservers[:refusing] {
					r.withoutRelay(s)
				}
				v := r.spread()
				r.leads(r.Chunkservers[2])
				limit := 10 * time.Second
				if refusing == 1 {
					limit = relayPauseMax
					for _, m := range r.Metaservers {
						m.Kill()
					}
				}
				r.Gateways[0].Cut(r.Chunkservers[2].Daemon)
				v.keepWriting(15*time.Second, limit)
				v.whole("continued")
			})
		})
	}
}
