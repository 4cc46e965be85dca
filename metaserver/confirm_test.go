package metaserver_test

import (
	"context"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// TestAwaited: whoever waits for a change can be told for which gateways or copysets.
func TestAwaited(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := twoDisks(t)
		admin := c.Admin
		const iqn = "iqn.2026-11.com.example:a"
		must(admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "v", Size: 1 << 30}))(t)
		names := func(want string, change func(context.Context) error) {
			t.Helper()
			ctx, call := awaited.Watch(t.Context())
			done := make(chan error, 1)
			go func() { done <- change(ctx) }()
			eventually(t, want, func() bool { return call.Now(ctx, 0) == want })
			if err := <-done; err != nil {
				t.Error(err)
			}
			if got := call.Now(ctx, 0); got != "" {
				t.Errorf("the change is made, and still waits for %s", got)
			}
		}
		c.addGateway()
		c.addGateway().Isolate()
		names("gateway gateway-2 to answer", func(ctx context.Context) error {
			_, err := admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})
			return err
		})
		c.silence(2)
		names("copyset 2 to answer", func(ctx context.Context) error {
			_, err := admin.DeleteVolume(ctx, &metav1.DeleteVolumeRequest{Name: "v"})
			return err
		})
	})
}

// TestConfirmed: each kind of change waits for all gateways. One that does not respond is named, unless it is down.
func TestConfirmed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, host = "iqn.2026-11.com.example:c", "iqn.2026-11.com.example:h"
		c := oneDisk(t)
		ctx := t.Context()
		admin := c.Admin
		one, two := c.addGateway(), c.addGateway()
		c.CreateVolume("v", 1<<30)
		size := uint64(1 << 30)
		type reply interface{ GetPendingGateways() []string }
		changes := []struct {
			name     string
			make     func() (reply, error)
			exported func(*metav1.Exports) bool
		}{
			{
				"create", func() (reply, error) { return admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}) },
				func(e *metav1.Exports) bool { return len(e.GetTargets()) == 1 },
			},
			{
				"map", func() (reply, error) { return admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}) },
				func(e *metav1.Exports) bool { return len(e.GetTargets()[0].GetLuns()) == 1 },
			},
			{
				"allow", func() (reply, error) {
					return admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: host}})
				},
				func(e *metav1.Exports) bool { return len(e.GetTargets()[0].GetInitiators()) == 1 },
			},
			{
				"deny", func() (reply, error) {
					return admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: host})
				},
				func(e *metav1.Exports) bool { return len(e.GetTargets()[0].GetInitiators()) == 0 },
			},
			{
				"resize", func() (reply, error) {
					size *= 2
					return admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: "v", Size: size, Confirmed: new(true)})
				},
				func(e *metav1.Exports) bool { return e.GetVolumes()[0].GetSize() == size },
			},
			{
				"unmap", func() (reply, error) { return admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}) },
				func(e *metav1.Exports) bool { return len(e.GetTargets()[0].GetLuns()) == 0 },
			},
			{
				"delete", func() (reply, error) { return admin.DeleteTarget(ctx, &metav1.DeleteTargetRequest{Iqn: iqn}) },
				func(e *metav1.Exports) bool { return len(e.GetTargets()) == 0 },
			},
		}
		promptly := func(when string) {
			for _, change := range changes {
				began := time.Now()
				pending := must(change.make())(t).GetPendingGateways()
				if took := time.Since(began); len(pending) > 0 || took > time.Second || !change.exported(one.exports()) {
					t.Errorf("%s %s took %v and named %q; the exports are %v", change.name, when, took, pending, one.exports())
				}
			}
		}
		promptly("with both gateways")
		for _, change := range changes {
			two.Isolate()
			began := time.Now()
			pending := must(change.make())(t).GetPendingGateways()
			if took := time.Since(began); len(pending) != 1 || !strings.HasPrefix(pending[0], "gateway-2 (last seen ") || took < 2*time.Second || took > 8*time.Second {
				t.Errorf("%s with an isolated gateway took %v and named %q", change.name, took, pending)
			}
			two.reconnect()
		}
		two.Kill()
		eventually(t, "the gateway is down", func() bool { return !c.status().GetGateways()[1].GetUp() })
		promptly("with a gateway that is down")
	})
}

// TestConfirmedAfterFailover: a new active metaserver does not know which gateways are running, and waits for all.
func TestConfirmedAfterFailover(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Config{Metaservers: 2, Gateways: 2, Open: true})
		c.Gateways[1].Kill()
		c.meta.Stop()
		tg := must(c.Admin.CreateTarget(t.Context(), &metav1.CreateTargetRequest{Iqn: "iqn.2026-11.com.example:f"}))(t)
		if p := tg.GetPendingGateways(); len(p) != 1 || !strings.HasPrefix(p[0], "gateway-2 (not seen") {
			t.Errorf("%q are named", p)
		}
	})
}
