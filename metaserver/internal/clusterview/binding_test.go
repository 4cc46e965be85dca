package clusterview

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

func TestBindingPortals(t *testing.T) {
	gateway := func(id uint64, portal string, up bool) topology.Gateway {
		return topology.Gateway{
			GatewayRecord: topology.GatewayRecord{ID: id, Name: fmt.Sprint(id), Portals: []string{portal}}, MayServe: up,
			GatewayHeartbeat: topology.GatewayHeartbeat{From: "192.0.2.4"},
		}
	}
	all := []topology.Gateway{gateway(1, "down:1", false), gateway(2, "redirects:1", true), gateway(3, "a:1", true), gateway(4, "0.0.0.0:1", true)}
	local := topology.GatewayRecord{ID: 5, Name: "hv1", UnannouncedPortals: []string{"0.0.0.0:3260"}}
	all = append(all, topology.Gateway{GatewayRecord: local, MayServe: true}) // never offered
	target := &catalog.TargetRecord{Redirects: []catalog.Redirect{{Gateway: "2", Address: "a:1"}}}
	for i := range 8 {
		name := fmt.Sprint("iqn.host", i)
		want := []string{"a:1 true", "192.0.2.4:1 true", "redirects:1 true", "down:1 false"}
		if iscsiname.Rank(name, 4) > iscsiname.Rank(name, 3) {
			slices.Reverse(want[:2])
		}
		var got []string
		for _, p := range BindingPortals(all, target, name) {
			got = append(got, fmt.Sprint(p.GetAddress(), " ", p.GetUp()))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}
