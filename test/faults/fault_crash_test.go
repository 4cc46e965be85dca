//go:build e2e

package faults

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// restartMax is how long the whole cluster may take to serve again. Reliability F13 asks for 60 s; ten are what an
// administrator of one machine may expect, and the rest is for a machine that is busy with other things.
const restartMax = 20 * time.Second

// TestFaultKillAll kills every process at once in the middle of the load, starts the cluster on the same
// directory and checks every acknowledged write, E2E_ROUNDS times. The page cache survives; the simulation is
// where unsynced data is lost.
func TestFaultKillAll(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	var longest, sum time.Duration
	rounds := e2e.Number(t, "E2E_ROUNDS", e2e.Sized(2, 4))
	for i := range rounds {
		phase := fmt.Sprintf("round %d", i+1)
		if i == 0 {
			r.Stop()
		}
		r.Begin((*load.Load).RunUntilCut)
		r.Flow(50)
		time.Sleep(e2e.Seconds(t, 1))
		e2e.Must(t, cl.KillAll())
		r.Stop()
		r.Check(phase+", load", 0)
		e2e.Must(t, cl.Restart(t.Context()))
		t.Logf("%s: serves after %v", phase, cl.ReadyIn.Round(time.Millisecond))
		if cl.ReadyIn > restartMax {
			t.Errorf("%s: the restart took %v, limit %v", phase, cl.ReadyIn, restartMax)
		}
		longest = max(longest, cl.ReadyIn)
		sum += cl.ReadyIn
		r.Verify(phase)
	}
	t.Logf("%d rounds: serves after %v on average, %v at most", rounds, (sum / time.Duration(rounds)).Round(time.Millisecond), longest.Round(time.Millisecond))
}

// gatewayPause is the longest that an operation may take while its gateway is killed and started again at
// once: the start itself, and the initiator's reconnect.
const gatewayPause = 8 * time.Second

// TestFaultGateway kills the gateway under load and starts it again: the initiator reconnects and finds all that
// was acknowledged.
func TestFaultGateway(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{})
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	rounds := int64(2)
	for range rounds {
		time.Sleep(e2e.Seconds(t, 1))
		r.Check("before", 0)
		e2e.Must(t, cl.Kill("gateway-1"))
		e2e.Must(t, cl.StartRole(t.Context(), "gateway-1"))
		r.Flow(100)
		r.Check("kill -9 gateway-1", gatewayPause)
	}
	r.Stop()
	r.Verify("after the restarts of the gateway")
	if n := r.Client.Reconnects(); n < rounds {
		t.Errorf("%d reconnects, want %d or more: the gateway was not killed", n, rounds)
	}
}

// TestFaultGatewayFailover kills one of two gateways for good: the initiator goes on at the other one.
func TestFaultGatewayFailover(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	r := e2e.StartLoad(t, cl, e2e.MixedLoad)
	time.Sleep(e2e.Seconds(t, 1))
	r.Check("before", 0)
	e2e.Must(t, cl.Kill("gateway-1"))
	r.Flow(100)
	r.Check("kill -9 gateway-1", gatewayPause)
	r.Stop()
	r.Verify("at gateway-2")
}

// TestFaultGatewayZombie stops a gateway under load until its initiator has moved to the other one, and lets it go
// on: the commands that it then finds in its sockets belong to an old epoch and must change nothing.
func TestFaultGatewayZombie(t *testing.T) {
	const giveUp = 2 * time.Second
	cl := e2e.StartCluster(t, cluster.Options{Gateways: 2})
	cfg := e2e.MixedLoad
	cfg.Blocks = 4 << 20 / load.BlockLen // a small region: what a zombie writes is soon looked at
	r := e2e.StartLoad(t, cl, cfg)
	r.Client.SetTimeout(giveUp)
	r.Aborts = true
	r.Check("start", 0) // so that the commands which the first gateway is stopped with began after SetTimeout
	zombies := []string{"gateway-1", "gateway-2", "gateway-1"}[:e2e.Sized(1, 3)]
	for _, role := range zombies {
		r.Flow(50)
		r.Check("before", 0)
		e2e.Must(t, cl.Signal(role, syscall.SIGSTOP))
		r.Flow(100)
		r.Check("SIGSTOP "+role, giveUp+gatewayPause)
		e2e.Must(t, cl.Signal(role, syscall.SIGCONT))
		time.Sleep(500 * time.Millisecond)
		r.Flow(100)
		r.Check("SIGCONT "+role, giveUp+gatewayPause)
	}
	r.Stop()
	r.Verify("after the zombies")
	if n := r.Client.Reconnects(); n < int64(len(zombies)) {
		t.Errorf("%d reconnects, want %d or more", n, len(zombies))
	}
}
