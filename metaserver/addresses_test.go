package metaserver_test

import (
	"context"
	"slices"
	"sync"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// TestAddressesReachMachines: a gateway's machine learns of a metaserver that joins and moves, and forgets it when it is
// removed. Tokens and clients have the same list.
func TestAddressesReachMachines(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		d, dir := trusting(t)
		trusted := found(t, d, dir)
		gateway, _ := machineOf(t, trusted, "g", "gateway")
		client := must(metaclient.Dial(nil, metaclient.Options{Identity: gateway, Stored: true}))(t) // the join has stored an address
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _ = gateway.Follow(ctx, client.Trust(), "gateway g") })
		t.Cleanup(func() { cancel(); wg.Wait(); client.Close() })

		second, _ := machineOf(t, trusted, "second", "metaserver")
		supervisor := dialAs(t, second, d.address).Trust()
		stored := func(want ...string) bool {
			return slices.Equal(trust.MetaserverAddresses(must(trust.ReadAddresses(gateway.Dir()))(t)), want)
		}
		for _, port := range []string{"1", "2"} {
			address := "127.0.0.1:" + port
			eventually(t, "the gateway's machine stores "+address, func() bool {
				must(supervisor.ReportMachine(t.Context(), &metav1.ReportMachineRequest{
					Address: "127.0.0.1", Daemons: []*metav1.DaemonStatus{{Name: "metaserver", Role: "metaserver", Address: address}},
				}))(t)
				return stored(d.address, address)
			})
			if token := invite(t, trusted, 0, "gateway"); !slices.Equal(token.Metaservers, []string{d.address, address}) || !slices.Equal(client.Listed(), token.Metaservers) {
				t.Errorf("a token has %v, a client %v", token.Metaservers, client.Listed())
			}
		}
		must(trusted.RemoveMachine(t.Context(), &metav1.RemoveMachineRequest{Name: "second", Confirmed: new(true)}))(t)
		eventually(t, "the removed machine is forgotten", func() bool { return stored(d.address) && len(client.Addresses()) == 1 })
	})
}

// TestOpenClusterClientLearns: a client that was given one metaserver outlives it.
func TestOpenClusterClientLearns(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		first := start(t, testConfig(), metaserver.Options{})
		eventually(t, "the first one is active", first.Active)
		second := start(t, testConfig(), metaserver.Options{})
		client := dial(t, first.address)
		eventually(t, "the client knows the standby", func() bool {
			must(client.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t)
			return slices.Contains(client.Addresses(), second.address)
		})
		first.stop(t)
		must(client.Admin().ListVolumes(t.Context(), &metav1.ListVolumesRequest{}))(t)
	})
}
