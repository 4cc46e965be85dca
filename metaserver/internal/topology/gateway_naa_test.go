package topology_test

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestAllReadNAAMark: one gateway of an earlier release prevents the mark, also while it is down and after a failover.
func TestAllReadNAAMark(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		ctx := t.Context()
		want := func(all bool, err error) {
			t.Helper()
			successor := must(topology.Open(ctx, l.options))(t)
			if err != nil || l.Gateways.AllReadNAAMark() != all || successor.Gateways.AllReadNAAMark() != all {
				t.Errorf("want %v; error %v", all, err)
			}
		}
		_, err := l.Gateways.Register(ctx, topology.GatewayRegistration{Name: "new", ReadsNAAMark: true})
		want(true, err)
		old, err := l.Gateways.Register(ctx, topology.GatewayRegistration{Name: "old"})
		want(false, err)
		want(false, l.Gateways.Leave(old.ID))
		want(true, l.Gateways.SetReadsNAAMark(ctx, old.ID, true))
		want(false, l.Gateways.SetReadsNAAMark(ctx, old.ID, false))
	})
}
