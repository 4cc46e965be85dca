package topology_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestRemoveGateway: a gateway is removed when it is known to be down. Its numbers go to no other one, nor back to its name.
func TestRemoveGateway(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		ctx := t.Context()
		register := func(name string) topology.GatewayRecord {
			return must(l.Gateways.Register(ctx, topology.GatewayRegistration{Name: name, Portals: []string{"127.0.0.1:3260"}}))(t)
		}
		refused := func(tp *topology.Topology, name string, kind apierr.Kind, text string) {
			t.Helper()
			if err := tp.Gateways.Remove(ctx, name); !apierr.Is(err, kind) || !strings.Contains(err.Error(), text) {
				t.Errorf("got %v, want %q", err, text)
			}
		}
		register("g")
		last := register("h")
		refused(l.Topology, "i", apierr.NotFound, "there is no gateway")
		refused(l.Topology, "h", apierr.Precondition, "is up")
		refused(must(topology.Open(ctx, l.options))(t), "h", apierr.Precondition, "retry in 6s")
		if err := l.Gateways.Leave(last.ID); err != nil {
			t.Fatal(err)
		}
		if err := l.Gateways.Remove(ctx, "h"); err != nil {
			t.Fatal(err)
		}
		for _, tp := range []*topology.Topology{l.Topology, must(topology.Open(ctx, l.options))(t)} {
			if v := tp.View().Gateways; len(v) != 1 || v[0].Name != "g" {
				t.Errorf("gateways %v", v)
			}
		}
		if _, err := l.Gateways.Heartbeat(last.ID, time.Time{}, topology.GatewayHeartbeat{}); !apierr.Is(err, apierr.NotFound) {
			t.Errorf("its heartbeat: %v", err)
		}
		for _, name := range []string{"i", "h"} {
			if r := register(name); r.TPGT <= last.TPGT || r.RelativePort <= last.RelativePort {
				t.Errorf("%s has the numbers of a gateway that was removed: %+v", name, r)
			}
		}
	})
}
