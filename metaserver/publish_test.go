package metaserver_test

import (
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// whileGatewayHangs calls revoke while the gateway is isolated. Almost half a second later, the copyset must not have the next
// access generation yet. It must have it when revoke returns.
func (b *boundVolume) whileGatewayHangs(name string, revoke func()) {
	v := b.show()
	before := b.enforced(v)
	b.gateway.Isolate()
	defer b.gateway.reconnect()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		time.Sleep(490 * time.Millisecond)
		if b.enforced(v) != before {
			b.t.Errorf("%s: the copysets did not wait for the gateway", name)
		}
	})
	revoke()
	if b.enforced(v) == before {
		b.t.Errorf("%s was acknowledged before the copysets enforced it", name)
	}
}

// TestGatewaysBeforeCopysets: whatever revokes access, the copysets wait for the gateways, which could not serve the
// remaining host if the metaserver failed next. A gateway that hangs does not prevent the revocation.
func TestGatewaysBeforeCopysets(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const iqn, guest = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:guest"
		b := newBoundVolume(oneDisk(t))
		ctx := t.Context()
		stays := b.bind("stays", true).GetBinding()
		leaves := b.bind("leaves", true).GetBinding()
		must(b.reserve(stays, reservation.Register, 0, 1))(t)
		must(b.reserve(leaves, reservation.Register, 0, 2))(t)
		must(b.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(b.Admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: guest}}))(t)
		must(b.Admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v", Shared: true}))(t)
		for _, c := range []struct {
			name   string
			revoke func()
		}{
			{"reserve", func() { must(b.reserve(stays, reservation.Reserve, 1, 0))(t) }},
			{"preempt", func() { must(b.reserve(stays, reservation.Preempt, 1, 2))(t) }},
			{"unbind", func() { b.unbind("leaves") }},
			{"deny", func() { must(b.Admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: guest}))(t) }},
			{"unmap", func() { must(b.Admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t) }},
		} {
			b.whileGatewayHangs(c.name, c.revoke)
			eventually(t, "the gateway has the access generation", func() bool {
				return b.gateway.exports().GetVolumes()[0].GetAccessGeneration() == b.enforced(b.show())
			})
		}
	})
}
