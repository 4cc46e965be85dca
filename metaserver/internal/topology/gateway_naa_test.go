package topology_test

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestAllKnowLargeUnmap: one gateway of an earlier release prevents the larger limits, also while it is down and after a failover.
func TestAllKnowLargeUnmap(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		ctx := t.Context()
		want := func(all bool, err error) {
			t.Helper()
			successor := must(topology.Open(ctx, l.options))(t)
			if err != nil || l.Gateways.AllKnowLargeUnmap() != all || successor.Gateways.AllKnowLargeUnmap() != all {
				t.Errorf("want %v; error %v", all, err)
			}
		}
		_, err := l.Gateways.Register(ctx, topology.GatewayRegistration{Name: "new", KnowsLargeUnmap: true})
		want(true, err)
		old, err := l.Gateways.Register(ctx, topology.GatewayRegistration{Name: "old"})
		want(false, err)
		want(false, l.Gateways.Leave(old.ID))
		want(true, l.Gateways.SetKnowsLargeUnmap(ctx, old.ID, true))
		want(false, l.Gateways.SetKnowsLargeUnmap(ctx, old.ID, false))
	})
}
