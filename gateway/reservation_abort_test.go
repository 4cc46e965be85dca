package gateway

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"go.uber.org/zap"
)

// slowMeta is a metaserver that holds reservation changes until the test releases them.
type slowMeta struct {
	exporter
	asked  chan *metav1.ReserveRequest
	answer chan struct{}
}

func (*slowMeta) ShowReservations(_ context.Context, q *metav1.ShowReservationsRequest) (*metav1.VolumeReservations, error) {
	return &metav1.VolumeReservations{Volume: q.GetVolume(), AccessGeneration: 1, RightsGeneration: 1}, nil
}

func (m *slowMeta) Reserve(ctx context.Context, q *metav1.ReserveRequest) (*metav1.ReserveReply, error) {
	m.asked <- q
	select {
	case <-m.answer:
		return &metav1.ReserveReply{Reservations: &metav1.VolumeReservations{Volume: q.GetVolume(), AccessGeneration: 1, RightsGeneration: 1}}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// next returns the next request.
func (m *slowMeta) next(t *testing.T) *metav1.ReserveRequest {
	t.Helper()
	select {
	case q := <-m.asked:
		return q
	case <-time.After(time.Minute):
		t.Fatal("nothing is asked for")
		return nil
	}
}

// reservingHost runs a gateway with one volume, and has a host send a command that changes reservations. It returns the host, and
// the command's task tag and CmdSN.
func reservingHost(t *testing.T, meta *slowMeta, cdb, data []byte) (h *wire.Host, itt, sn uint32) {
	t.Helper()
	const iqn = "iqn.2026-11.com.example:t"
	meta.asked, meta.answer = make(chan *metav1.ReserveRequest, 64), make(chan struct{})
	meta.confirmed = make(chan int64, 1)
	meta.sets = []*metav1.Exports{{
		ClusterId: make([]byte, 16), Volumes: []*metav1.Volume{exportedVolume(1 << 30)},
		Targets: []*metav1.Target{{Iqn: iqn, Luns: []*metav1.LUN{{VolumeId: 1}}, Initiators: []*metav1.Initiator{{Name: "*"}}}},
	}}
	g, _ := runGateway(t, meta, zap.NewNop())
	var err error
	soon(t, "a login", func() bool {
		h, err = wire.Open(t.Context(), g.cfg.Portals[0], wire.Login{Initiator: "iqn.2026-11.com.example:host", Target: iqn})
		return err == nil
	})
	t.Cleanup(h.Close)
	must(t, h.Ready())
	sn = h.CmdSN
	itt, err = h.Start(cdb, 0, data)
	must(t, err)
	return h, itt, sn
}

// TestAbortOfAReservation: the abort of a reservation change completes when the metaserver confirms that the change was made or
// never will be. Without that confirmation the abort is rejected.
func TestAbortOfAReservation(t *testing.T) {
	register := []byte{0x5F, 0, 0, 0, 0, 0, 0, 0, 24, 0}
	for name, c := range map[string]struct {
		cdb, data []byte
		answers   bool
		want      byte
		wait      time.Duration
	}{
		"PERSISTENT RESERVE OUT, slow":      {register, make([]byte, 24), true, wire.TMFComplete, 5 * time.Second},
		"PERSISTENT RESERVE OUT, no answer": {register, make([]byte, 24), false, wire.TMFRejected, 15 * time.Second},
		"RESERVE, slow":                     {[]byte{0x16, 0, 0, 0, 0, 0}, nil, true, wire.TMFComplete, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && !c.answers { // waits 10 s for the fence; package session tests that timeout in ticks
				t.Skip("long test: run make test-long")
			}
			t.Parallel()
			var meta slowMeta
			h, itt, sn := reservingHost(t, &meta, c.cdb, c.data)
			change := meta.next(t)
			must(t, h.Request(wire.TMF(wire.AbortTask, h.NextITT(), h.LUN, itt, sn)))
			withdrawn := meta.next(t)
			if withdrawn.GetAction() != uint32(reservation.Withdraw) || !bytes.Equal(withdrawn.GetRequest(), change.GetRequest()) {
				t.Errorf("asked for %v, then for %v", change, withdrawn)
			}
			if p, err := h.NextWithin(100 * time.Millisecond); !errors.Is(err, wire.ErrQuiet) {
				t.Fatalf("answered while the change may still be made: % x, %v", p.BHS, err)
			}
			if c.answers {
				close(meta.answer)
			}
			p, err := h.NextWithin(c.wait)
			must(t, err)
			if p.Opcode() != wire.OpTMFRsp || p.BHS[2] != c.want {
				t.Errorf("opcode %#x, response %d; want response %d", p.Opcode(), p.BHS[2], c.want)
			}
		})
	}
}
