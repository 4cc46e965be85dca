package scenario

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// raisedMTURack returns three machines, and a host that uses the first one's gateway.
func raisedMTURack(t *testing.T) (*rack, *testcluster.Host) {
	r := newRack(t, threeMachines)
	r.CreateVolume("db", 64*mib)
	host := r.Attach("db")
	host.Use(r.Gateways[0])
	for _, m := range r.Machines {
		m.Supervise()
	}
	return r, host
}

// withoutOrders keeps the metaservers from moving leaders. They still serve the gateways.
func (r *rack) withoutOrders() {
	for _, m := range r.Metaservers {
		for _, s := range r.Chunkservers {
			m.Cut(s.Daemon)
		}
	}
}

func (r *rack) restartGateways() {
	for _, g := range r.Gateways {
		g.Kill()
	}
	for _, g := range r.Gateways {
		g.Start()
	}
}

// writesBriefly writes to each chunk in turn for 90 s. No write may take more than 10 s.
func writesBriefly(t *testing.T, host *testcluster.Host, when string) {
	t.Helper()
	var slowest time.Duration
	for i := range int64(300) {
		began := time.Now()
		if _, err := host.WriteAt(make([]byte, 4096), i%4*16*mib); err != nil {
			t.Fatalf("%s, write %d: %v after %v", when, i, err, time.Since(began))
		}
		slowest = max(slowest, time.Since(began))
		time.Sleep(300 * time.Millisecond)
	}
	t.Logf("%s: the slowest write took %v", when, slowest)
	if slowest > 10*time.Second {
		t.Errorf("%s: a write took more than 10 s", when)
	}
}

// TestRaisedMTUEverywhere: all machines get an MTU that the switch does not pass. The old connections keep serving.
func TestRaisedMTUEverywhere(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r, host := raisedMTURack(t)
		writesBriefly(t, host, "before")
		for _, m := range r.Machines {
			m.Impair(simnet.RaisedMTU)
		}
		writesBriefly(t, host, "with the new MTU")
		r.Gateways[1].Kill()
		r.Gateways[1].Start()
		writesBriefly(t, host, "after the restart of another gateway")
	})
}

// TestRaisedMTUOnOnePort: restarted gateways cannot connect to one machine, whose links to the other chunkservers still
// work. Other chunkservers take over as leaders without a metaserver, whether the copysets are busy or idle.
func TestRaisedMTUOnOnePort(t *testing.T) {
	long(t)
	for name, idle := range map[string]time.Duration{"busy": 0, "idle": 30 * time.Second} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r, host := raisedMTURack(t)
				writesBriefly(t, host, "before")
				r.leads(r.Chunkservers[2])
				time.Sleep(idle)
				r.withoutOrders()
				r.Machines[2].Impair(simnet.RaisedMTU)
				r.restartGateways()
				writesBriefly(t, host, "after the restart")
				writesBriefly(t, host, "later")
			})
		})
	}
}

// TestRaisedMTURepairedInPart: the links of idle copysets are all late, and then all ports but one are repaired. The
// leaders behind that port step down when the other links are good again.
func TestRaisedMTURepairedInPart(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r, host := raisedMTURack(t)
		writesBriefly(t, host, "before")
		r.withoutOrders()
		for _, m := range r.Machines {
			m.Impair(simnet.RaisedMTU)
		}
		r.Gateways[1].Kill()
		r.Gateways[1].Start()
		time.Sleep(40 * time.Second)

		r.Heal()
		r.withoutOrders()
		r.Machines[2].Impair(simnet.RaisedMTU)
		r.restartGateways()
		time.Sleep(40 * time.Second) // the repaired link stays late for 30 s
		writesBriefly(t, host, "after the repair")
	})
}

// TestRaisedMTUAfterCongestion: idle copysets elect leaders after all links were late for a moment. When one port fails
// later, these leaders step down at once, because their links have been good meanwhile.
func TestRaisedMTUAfterCongestion(t *testing.T) {
	long(t)
	scenario(t, func(t *testing.T) {
		r, host := raisedMTURack(t)
		for i := range int64(4) {
			_, err := host.WriteAt(make([]byte, 4096), i*16*mib)
			must(t, err)
		}
		for i, s := range r.Chunkservers {
			s.Delay(r.Chunkservers[(i+1)%3].Daemon, time.Second)
		}
		time.Sleep(5 * time.Second)
		r.Heal()
		r.withoutOrders()
		time.Sleep(time.Minute)

		r.Machines[2].Impair(simnet.RaisedMTU)
		r.restartGateways()
		writesBriefly(t, host, "after the restart")
	})
}
