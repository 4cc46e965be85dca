package volumes

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"google.golang.org/grpc"
)

// TestOpenForEndedBinding: the registry gets new exports after the backends. In between it gets no usable backend for an old binding.
func TestOpenForEndedBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bs := testBackends(t, newFakeStore())
		old, next := backend.BoundName("iqn.a", 1), backend.BoundName("iqn.a", 2)
		bs.Update(testVolumes(1), func(_ layout.VolumeID, name string) bool { return name == next })
		late := bs.open(testVolume, old)
		if err := late.Write(t.Context(), make([]byte, sector), 0); !errors.Is(err, backend.ErrAccessRevoked) {
			t.Errorf("got %v, want ErrAccessRevoked", err)
		}
		bs.Release(late)
		must(t, bs.open(testVolume, next).Write(t.Context(), make([]byte, sector), 0))
	})
}

// boundMeta is a metaserver that checks the initiator and the binding of each call.
type boundMeta struct {
	*fakeMeta
	t *testing.T
}

func (m boundMeta) check(call, initiator string, binding uint64) {
	if initiator != "iqn.a" || binding != 7 {
		m.t.Errorf("%s for %q under binding %d", call, initiator, binding)
	}
}

func (m boundMeta) Attach(_ context.Context, q *metav1.AttachRequest, _ ...grpc.CallOption) (*metav1.AttachReply, error) {
	m.check("Attach", q.GetInitiator(), q.GetBinding())
	return &metav1.AttachReply{}, nil
}

func (m boundMeta) Number(_ context.Context, q *metav1.NumberRequest, _ ...grpc.CallOption) (*metav1.NumberReply, error) {
	m.check("Number", q.GetInitiator(), q.GetBinding())
	return &metav1.NumberReply{}, nil
}

func (m boundMeta) ShowReservations(_ context.Context, q *metav1.ShowReservationsRequest, _ ...grpc.CallOption) (*metav1.VolumeReservations, error) {
	m.check("ShowReservations", q.GetInitiator(), q.GetBinding())
	return m.reply, nil
}

func (boundMeta) AwaitReset(context.Context, *metav1.AwaitResetRequest, ...grpc.CallOption) (*metav1.AwaitResetReply, error) {
	return &metav1.AwaitResetReply{Raised: true}, nil
}

// TestCallsNameTheBinding: every call that a host can cause has the number of its binding.
func TestCallsNameTheBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		name := backend.BoundName("iqn.a", 7)
		nexus := reservation.Nexus{Initiator: "iqn.a", Port: 1}
		f, r := newFakeMeta(1)
		r.node = boundMeta{f, t}
		a := &attacher{node: r.node, gateway: r.gateway}
		_, err := a.Attach(ctx, testVolume, name, 0, 0)
		must(t, err)
		_, err = a.Number(ctx, testVolume, name)
		must(t, err)

		bs := testBackends(t, newFakeStore())
		bs.reserver = r
		runs(t, r)
		b := bs.open(testVolume, name)
		_, err = b.Reserve(ctx, &reservation.Request{Nexus: nexus, Action: reservation.Register})
		must(t, err)
		b.Reset(&reservation.Request{Nexus: nexus, Action: reservation.UnitReset}, func() {})
		synctest.Wait()
		if len(f.sent()) != 2 {
			t.Errorf("sent: %v", f.sent())
		}
		for _, m := range f.sent() {
			boundMeta{f, t}.check("Reserve", m.GetNexus().GetInitiator(), m.GetBinding())
		}
	})
}
