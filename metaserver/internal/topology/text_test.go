package topology_test

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/storetest"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// TestGatewayText: a gateway registers with addresses and printable names only. A name on record stays valid.
func TestGatewayText(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		for _, r := range []topology.GatewayRegistration{
			{Name: "g\x1b[2J"},
			{Name: "g", Version: "1\u009b"},
			{Name: "g", AdminAddress: "a\n:1"},
			{Name: "g", Portals: []string{"127.0.0.1$(id>ran):3260"}},
			{Name: "g", Portals: []string{"[fe80::1%$(id)]:3260"}},
			{Name: "g", Portals: []string{"a,file=b:3260"}},
			{Name: "g", Portals: []string{"a\x00b:3260"}},
			{Name: "g", Portals: []string{"-a:3260"}},
		} {
			if _, err := l.Gateways.Register(t.Context(), r); !apierr.Is(err, apierr.Invalid) {
				t.Errorf("%+v: %v", r, err)
			}
		}
		r := topology.GatewayRegistration{Name: "Büro 1", Portals: []string{":3260", "[::]:3260", "[fe80::1%eth0.5]:3260", "gw_1.example.com.:3260"}}
		id := must(l.Gateways.Register(t.Context(), r))(t).ID

		for _, kv := range must(l.etcd.Get(t.Context(), storetest.Prefix, clientv3.WithPrefix()))(t).Kvs {
			if stored := string(kv.Value); strings.Contains(stored, r.Name) {
				must(l.etcd.Put(t.Context(), string(kv.Key), strings.NewReplacer(r.Name, `g\u001b`, "gw_1", "$(id)").Replace(stored)))(t)
			}
		}
		r.Name = "g\x1b"
		if again := must(must(topology.Open(t.Context(), l.options))(t).Gateways.Register(t.Context(), r))(t); again.ID != id {
			t.Errorf("the name on record has id %d, had %d", again.ID, id)
		}
	})
}

// TestChunkserverText: a new chunkserver needs printable names, and one that has data is not locked out by its names.
func TestChunkserverText(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		l := newTimeline(t)
		r := topology.Registration{UUID: [16]byte{9}, Address: "127.0.0.1:9", Zone: "z\n"}
		if _, err := l.Chunkservers.Register(t.Context(), r); !apierr.Is(err, apierr.Invalid) {
			t.Errorf("a new chunkserver: %v", err)
		}
		r.ID = 9
		must(l.Chunkservers.Register(t.Context(), r))(t)
	})
}
