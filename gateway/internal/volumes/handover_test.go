package volumes

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
	"google.golang.org/protobuf/proto"
)

// successor returns Volumes with a limit and the state of v, if that is not nil. Its metaserver loses all requests.
func successor(t *testing.T, v *Volumes) (*Volumes, *fakeMeta) {
	meta, r := newFakeMeta(3)
	meta.lose = 1 << 30
	next := &Volumes{backends: testBackends(t, newFakeStore())}
	next.reserver = r
	next.SetLimits(map[layout.VolumeID]*metav1.VolumeLimit{testVolume: {Iops: 400, BurstMs: 1000}}, 4)
	if v != nil {
		state, thaw := v.Freeze()
		thaw()
		restored, err := next.Restore(state)
		must(t, err)
		restored.Resume()
	}
	return next, meta
}

// TestHandoverKeepsRequests: two handovers later, an abort still waits until a change in flight is withdrawn, and a
// queued release is sent under its id.
func TestHandoverKeepsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, first := successor(t, nil)
		ctx, abort := context.WithCancel(t.Context())
		defer abort()
		go func() {
			_, _, _ = v.reserver.change(ctx, testVolume, &reservation.Request{Nexus: testNexus, Action: reservation.Preempt})
		}()
		synctest.Wait()
		v.reserver.releaseLegacy(testVolume, &reservation.Request{Action: reservation.NexusLost, Since: 5})
		_, queued := v.reserver.state()
		v, _ = successor(t, v)
		v, meta := successor(t, v)
		runs(t, v.reserver)
		done := make(chan struct{})
		v.Abort(uint64(testVolume), testNexus.Initiator, func() { close(done) })
		select {
		case <-done:
			t.Fatal("the change may still be made")
		case <-time.After(time.Minute):
		}
		meta.mu.Lock()
		meta.lose = 0
		meta.mu.Unlock()
		<-done
		synctest.Wait()
		got := meta.sent()
		if m := got[0]; m.GetAction() != uint32(reservation.Withdraw) || !bytes.Equal(m.GetRequest(), first.sent()[0].GetRequest()) {
			t.Errorf("sent %v first", m)
		}
		if m := got[len(got)-1]; !proto.Equal(m, queued[0]) {
			t.Errorf("sent %v last", m)
		}
	})
}

// TestHandoverKeepsSharesAndSpace: a successor gets no new tokens, and does not report low space again.
func TestHandoverKeepsSharesAndSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, _ := successor(t, nil)
		want := throttle.Balance{Share: 0.75, Assigned: true, Tokens: -7, Debt: 20}
		v.limits.of(testVolume).SetBalance(throttle.Commands, want)
		low := []*metav1.VolumeSpace{{Volume: uint64(testVolume), Low: true}}
		v.SetSpace(low)
		v, _ = successor(t, v)
		if got := v.limits.of(testVolume).Balances()[throttle.Commands]; got != want || len(v.SetSpace(low)) != 0 {
			t.Errorf("got %+v, or low space again", got)
		}
	})
}
