//go:build e2e

package e2e

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

// restartMax is how long the whole cluster may take to serve again. Reliability F13 asks for 60 s; ten are what an
// administrator of one machine may expect, and the rest is for a machine that is busy with other things.
const restartMax = 20 * time.Second

// TestFaultKillAll kills every process at once in the middle of the load, starts the cluster on the same
// directory and checks every acknowledged write, E2E_ROUNDS times. The page cache survives; the simulation is
// where unsynced data is lost.
func TestFaultKillAll(t *testing.T) {
	cl := startCluster(t, cluster.Options{})
	r := startLoad(t, cl, mixed)
	var longest, sum time.Duration
	rounds := number(t, "E2E_ROUNDS", sized(2, 4))
	for i := range rounds {
		phase := fmt.Sprintf("round %d", i+1)
		if i == 0 {
			r.stop()
		}
		r.begin((*load.Load).RunUntilCut)
		r.flow(50)
		time.Sleep(seconds(t, 1))
		must(t, cl.KillAll())
		r.stop()
		r.check(phase+", load", 0)
		must(t, cl.Restart(t.Context()))
		t.Logf("%s: serves after %v", phase, cl.ReadyIn.Round(time.Millisecond))
		if cl.ReadyIn > restartMax {
			t.Errorf("%s: the restart took %v, limit %v", phase, cl.ReadyIn, restartMax)
		}
		longest = max(longest, cl.ReadyIn)
		sum += cl.ReadyIn
		r.verify(phase)
	}
	t.Logf("%d rounds: serves after %v on average, %v at most", rounds, (sum / time.Duration(rounds)).Round(time.Millisecond), longest.Round(time.Millisecond))
}

// gatewayPause is the longest that an operation may take while its gateway is killed and started again at
// once: the start itself, and the initiator's reconnect.
const gatewayPause = 8 * time.Second

// TestFaultGateway kills the gateway under load and starts it again: the initiator reconnects and finds all that
// was acknowledged.
func TestFaultGateway(t *testing.T) {
	cl := startCluster(t, cluster.Options{})
	r := startLoad(t, cl, mixed)
	rounds := sized[int64](1, 2)
	for range rounds {
		time.Sleep(seconds(t, 1))
		r.check("before", 0)
		must(t, cl.Kill("gateway-1"))
		must(t, cl.StartRole(t.Context(), "gateway-1"))
		r.flow(100)
		r.check("kill -9 gateway-1", gatewayPause)
	}
	r.stop()
	r.verify("after the restarts of the gateway")
	if n := r.client.Reconnects(); n < rounds {
		t.Errorf("%d reconnects, want %d or more: the gateway was not killed", n, rounds)
	}
}

// TestFaultGatewayFailover kills one of two gateways for good: the initiator goes on at the other one.
func TestFaultGatewayFailover(t *testing.T) {
	long(t)
	cl := startCluster(t, cluster.Options{Gateways: 2})
	r := startLoad(t, cl, mixed)
	time.Sleep(seconds(t, 1))
	r.check("before", 0)
	must(t, cl.Kill("gateway-1"))
	r.flow(100)
	r.check("kill -9 gateway-1", gatewayPause)
	r.stop()
	r.verify("at gateway-2")
}

// TestFaultGatewayZombie stops a gateway under load until its initiator has moved to the other one, and lets it go
// on: the commands that it then finds in its sockets belong to an old epoch and must change nothing.
func TestFaultGatewayZombie(t *testing.T) {
	const giveUp = 2 * time.Second
	cl := startCluster(t, cluster.Options{Gateways: 2})
	cfg := mixed
	cfg.Blocks = 4 << 20 / load.BlockLen // a small region: what a zombie writes is soon looked at
	r := startLoad(t, cl, cfg)
	r.client.SetTimeout(giveUp)
	r.aborts = true
	r.check("start", 0) // so that the commands which the first gateway is stopped with began after SetTimeout
	zombies := []string{"gateway-1", "gateway-2", "gateway-1"}[:sized(1, 3)]
	for _, role := range zombies {
		r.flow(50)
		r.check("before", 0)
		must(t, cl.Signal(role, syscall.SIGSTOP))
		r.flow(100)
		r.check("SIGSTOP "+role, giveUp+gatewayPause)
		must(t, cl.Signal(role, syscall.SIGCONT))
		time.Sleep(500 * time.Millisecond)
		r.flow(100)
		r.check("SIGCONT "+role, giveUp+gatewayPause)
	}
	r.stop()
	r.verify("after the zombies")
	if n := r.client.Reconnects(); n < int64(len(zombies)) {
		t.Errorf("%d reconnects, want %d or more", n, len(zombies))
	}
}
