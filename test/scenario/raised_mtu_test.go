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
// work. Other chunkservers take over as leaders, whether the copysets are busy or idle.
func TestRaisedMTUOnOnePort(t *testing.T) {
	long(t)
	for name, idle := range map[string]time.Duration{"busy": 0, "idle": 30 * time.Second} {
		t.Run(name, func(t *testing.T) {
			scenario(t, func(t *testing.T) {
				r, host := raisedMTURack(t)
				writesBriefly(t, host, "before")
				r.leads(r.Chunkservers[2])
				time.Sleep(idle)
				r.Machines[2].Impair(simnet.RaisedMTU)
				for _, g := range r.Gateways {
					g.Kill()
				}
				for _, g := range r.Gateways {
					g.Start()
				}
				writesBriefly(t, host, "after the restart")
				writesBriefly(t, host, "later")
			})
		})
	}
}
