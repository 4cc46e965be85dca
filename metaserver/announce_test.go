package metaserver_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testetcd"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// TestUnannouncedGateways: they are listed, and absent from the exports and the redirects.
func TestUnannouncedGateways(t *testing.T) {
	withEtcd(t, func(t *testing.T, _ *testetcd.Etcd) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cfg := testConfig()
		cfg.DownAfter = 20 * time.Second // the gateways of this test send no heartbeats
		client := dial(t, start(t, cfg, metaserver.Options{}).address)
		admin, node := client.Admin(), client.Node()
		const iqn, local, former = "iqn.2026-11.com.example:db", "127.0.0.1:3260", "192.0.2.9:3260"
		request := func(name, portal string) *metav1.RegisterGatewayRequest {
			return &metav1.RegisterGatewayRequest{Level: known, Name: name, Portals: []string{portal}}
		}
		redirect := func(to string) error {
			_, err := admin.RedirectTarget(ctx, &metav1.RedirectTargetRequest{Iqn: iqn, Redirect: &metav1.Redirect{Address: to}})
			return err
		}
		must(admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		if err := redirect(former); err != nil {
			t.Fatal(err)
		}
		g1 := must(node.RegisterGateway(ctx, request("g1", "192.0.2.1:3260")))(t).GetId()
		before := must(node.RegisterGateway(ctx, request("hv3", former)))(t).GetId()
		must(node.RegisterUnannouncedGateway(ctx, request("hv1", local)))(t)
		must(node.RegisterUnannouncedGateway(ctx, request("hv2", local)))(t)
		if after := must(node.RegisterUnannouncedGateway(ctx, request("hv3", former)))(t).GetId(); after != before {
			t.Errorf("a gateway that is no longer announced has the id %d, want %d", after, before)
		}
		if _, err := node.RegisterUnannouncedGateway(ctx, request("hv1", "127.0.0.1:3261")); status.Code(err) != codes.AlreadyExists {
			t.Errorf("a name that is taken: %v", err)
		}
		if _, err := node.RegisterUnannouncedGateway(ctx, &metav1.RegisterGatewayRequest{Level: known, Name: "hv4"}); err == nil {
			t.Error("a gateway without a portal is registered")
		}
		list := must(admin.ListGateways(ctx, &metav1.ListGatewaysRequest{}))(t).GetGateways()
		if len(list) != 4 || slices.ContainsFunc(list[1:], func(g *metav1.Gateway) bool {
			return !g.GetUp() || len(g.GetPortals()) > 0 || len(g.GetUnannouncedPortals()) != 1
		}) {
			t.Errorf("gateways: %v", list)
		}
		if err := redirect(local); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("a redirect to an unannounced gateway: %v", err)
		}
		eventually(t, "exports with only g1, and without the redirect", func() bool {
			watch, stop := context.WithCancel(ctx)
			defer stop()
			x := must(must(node.WatchExports(watch, &metav1.WatchExportsRequest{Gateway: g1, Level: known}))(t).Recv())(t)
			return len(x.GetGateways()) == 1 && x.GetGateways()[0].GetId() == g1 && len(x.GetTargets()) == 1 && len(x.GetTargets()[0].GetRedirects()) == 0
		})
	})
}
