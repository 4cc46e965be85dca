package metaserver

import (
	"sync"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// enforced returns the highest access generation that a copyset of the volume has received.
func (b *boundVolume) enforced() layout.AccessGeneration {
	b.w.mu.Lock()
	defer b.w.mu.Unlock()
	return b.w.access[layout.VolumeID(b.id)]
}

// whileGatewayHangs calls revoke while the gateway hangs, until a copyset has the next access generation. It returns how
// long that took.
func (b *boundVolume) whileGatewayHangs(revoke func()) (took time.Duration) {
	before := b.enforced()
	began := time.Now()
	var wg sync.WaitGroup
	defer wg.Wait()
	b.gateway.setDeaf(true)
	wg.Go(func() {
		defer b.gateway.setDeaf(false)
		for b.enforced() == before && time.Since(began) < time.Minute {
			time.Sleep(5 * time.Millisecond)
		}
		took = time.Since(began)
	})
	revoke()
	if b.enforced() == before {
		b.t.Error("a revocation was acknowledged before the copysets enforced it")
	}
	return took
}

// TestGatewaysBeforeCopysets: whatever revokes access, the copysets wait for the gateways, which could not serve the
// remaining host if the metaserver failed next. A gateway that hangs does not prevent the revocation.
func TestGatewaysBeforeCopysets(t *testing.T) {
	virtual(t, func(t *testing.T, _ *testetcd.Etcd) {
		const iqn, guest = "iqn.2026-11.com.example:t", "iqn.2026-11.com.example:guest"
		b := newBoundVolume(t, "gateways-first")
		ctx := t.Context()
		stays := b.bind("stays", true).GetBinding()
		leaves := b.bind("leaves", true).GetBinding()
		must(b.reserve(stays, reservation.Register, 0, 1))(t)
		must(b.reserve(leaves, reservation.Register, 0, 2))(t)
		must(b.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}))(t)
		must(b.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: guest}}))(t)
		must(b.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: "v"}))(t)
		for _, c := range []struct {
			name   string
			revoke func()
		}{
			{"reserve", func() { must(b.reserve(stays, reservation.Reserve, 1, 0))(t) }},
			{"preempt", func() { must(b.reserve(stays, reservation.Preempt, 1, 2))(t) }},
			{"unbind", func() { b.unbind("leaves") }},
			{"deny", func() { must(b.admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: iqn, Initiator: guest}))(t) }},
			{"unmap", func() { must(b.admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: iqn}))(t) }},
		} {
			if took := b.whileGatewayHangs(c.revoke); took < 500*time.Millisecond {
				t.Errorf("%s: the copysets waited only %v for the gateway", c.name, took)
			}
			eventually(t, "the gateway has the access generation", func() bool {
				return b.gateway.exports().GetVolumes()[0].GetAccessGeneration() == uint64(b.enforced())
			})
		}
	})
}
