package probe

import (
	"context"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// TestAwaitIsolation: a leader of three makes way when large packets are lost, but not when its probes wait in a long queue.
func TestAwaitIsolation(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(other *simnet.Node)
		isolated bool
	}{
		"large packets are lost": {func(other *simnet.Node) {
			simnet.Current().Impair(func(_, to *simnet.Node) bool { return to == other }, simnet.LargePackets, 1)
		}, true},
		"the ports are slow": {func(other *simnet.Node) { other.Port().SetRate(200 * simnet.Kbit) }, false},
		"the ports are down": {func(other *simnet.Node) { other.Port().SetDown(true) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				var others []string
				for _, ip := range []string{"10.0.0.2", "10.0.0.3"} {
					node := simnet.Current().NewNode(ip, 7400)
					others = append(others, serve(t, ip+":7400", daemon))
					time.AfterFunc(time.Second, func() { c.change(node) })
				}
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				if err := AwaitIsolation(ctx, network.Dial, func() []string { return others }); (err == nil) != c.isolated {
					t.Errorf("the result is %v", err)
				}
			})
		})
	}
}

func TestIsolated(t *testing.T) {
	for _, c := range []struct {
		others []Result
		want   bool
	}{
		{[]Result{SmallOnly, SmallOnly}, true},
		{[]Result{Slow, Slow}, false},
		{[]Result{SmallOnly, Silent}, false},
		{[]Result{SmallOnly, Works}, false},
		{[]Result{SmallOnly, Refused}, false},
		{[]Result{Silent, Silent}, false},
		{[]Result{SmallOnly, SmallOnly, Works}, true},
		{[]Result{SmallOnly, SmallOnly, Silent, Works}, true},
		{[]Result{SmallOnly, SmallOnly, Works, Works}, false},
	} {
		if got := isolated(c.others); got != c.want {
			t.Errorf("with %v, isolated is %v", c.others, got)
		}
	}
}
