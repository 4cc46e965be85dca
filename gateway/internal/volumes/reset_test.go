package volumes

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// AwaitReset returns awaitReply after the delay awaiting, or fails with awaitErr.
func (f *fakeMeta) AwaitReset(ctx context.Context, m *metav1.AwaitResetRequest, _ ...grpc.CallOption) (*metav1.AwaitResetReply, error) {
	f.mu.Lock()
	f.awaited = append(f.awaited, m.GetVersion())
	took := f.awaiting
	reply := f.awaitReply
	err := f.awaitErr
	f.mu.Unlock()
	if err == nil {
		err = wait.Sleep(ctx, took)
	}
	return reply, err
}

// ResetAwaited returns left after the delay asking.
func (f *fakeMeta) ResetAwaited(
	ctx context.Context, m *metav1.ResetAwaitedRequest, _ ...grpc.CallOption,
) (*metav1.ResetAwaitedReply, error) {
	asking := f.asking
	if m.GetVolume() == uint64(f.unanswered) {
		asking = time.Hour
	}
	err := wait.Sleep(ctx, asking)
	return &metav1.ResetAwaitedReply{LeftMs: uint32(f.left.Milliseconds())}, err
}

// TestResetIsAnswered: a reset completes when the copysets reject earlier commands, or when all gateways serve under its access
// generation. It does not complete while neither is known.
func TestResetIsAnswered(t *testing.T) {
	const never = -1
	const took = 30 * time.Millisecond
	hangs := []string{"two"}
	for _, c := range []struct {
		name   string
		lose   int
		reply  *metav1.AwaitResetReply
		err    error
		access layout.AccessGeneration // this gateway's generation; it becomes 3 after a second
		want   time.Duration
	}{
		{"refused by the copysets", 0, &metav1.AwaitResetReply{Raised: true}, nil, 2, took},
		{"refused by the copysets, and a gateway hangs", 0, &metav1.AwaitResetReply{Raised: true, PendingGateways: hangs}, nil, 2, took},
		{"known to all gateways", 0, &metav1.AwaitResetReply{}, nil, 3, took},
		{"known to all other gateways", 0, &metav1.AwaitResetReply{}, nil, 2, 2*retryPause + 3*took},
		{"refused by nobody", 0, &metav1.AwaitResetReply{PendingGateways: hangs}, nil, 3, never},
		{"the metaserver goes", 0, nil, status.Error(codes.Unavailable, "gone"), 3, never},
		{"an answer is lost", 1, &metav1.AwaitResetReply{Raised: true}, nil, 3, retryPause + took},
		{"no metaserver", 1 << 30, nil, nil, 3, never},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, r := newFakeMeta(3)
				f.lose = c.lose
				f.awaiting = took
				f.awaitReply = c.reply
				f.awaitErr = c.err
				runs(t, r)
				began := time.Now()
				done := make(chan time.Duration, 2)
				r.access = func(layout.VolumeID) layout.AccessGeneration {
					if time.Since(began) > time.Second {
						return 3
					}
					return c.access
				}
				r.reset(testVolume, &reservation.Request{Action: reservation.UnitReset}, func() { done <- time.Since(began) })
				time.Sleep(time.Minute)
				switch got := len(done); {
				case c.want == never && got != 0, c.want != never && got != 1:
					t.Errorf("answered %d times", got)
				case got == 1:
					if took := <-done; took != c.want {
						t.Errorf("answered after %v, want %v", took, c.want)
					}
				}
			})
		})
	}
}

// TestResetEndsFences: a fence that waits for an unresponsive copyset is done when a later reset of its volume completes.
func TestResetEndsFences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		f.awaiting = time.Second
		f.awaitReply = &metav1.AwaitResetReply{}
		var before, elsewhere, after atomic.Int32
		fence := func(id layout.VolumeID, n *atomic.Int32) (end func()) { return r.fences.begin(id, func() { n.Add(1) }) }
		check := func(when string) {
			if before.Load() != 1 || elsewhere.Load() != 0 || after.Load() != 0 {
				t.Errorf("%s: done %d before, %d elsewhere, %d after", when, before.Load(), elsewhere.Load(), after.Load())
			}
		}
		end := fence(testVolume, &before)
		fence(testVolume+1, &elsewhere)
		runs(t, r)
		var answered atomic.Int32
		r.reset(testVolume, &reservation.Request{Action: reservation.UnitReset}, func() {
			check("when the reset is complete")
			answered.Add(1)
		})
		fence(testVolume, &after)
		time.Sleep(time.Minute)
		end()
		check("in the end")
		if answered.Load() != 1 {
			t.Errorf("answered %d times", answered.Load())
		}
	})
}

// TestResetsAreJoined: resets that arrive while one is queued are sent as one request. A later reset is sent separately.
func TestResetsAreJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		var answered atomic.Int32
		for since := range uint64(3) {
			r.reset(testVolume, &reservation.Request{Action: reservation.UnitReset, Since: since}, func() { answered.Add(1) })
		}
		runs(t, r)
		synctest.Wait()
		if got := f.sent(); len(got) != 1 || got[0].GetSince() != 2 || answered.Load() != 3 {
			t.Errorf("sent %v, %d answered", got, answered.Load())
		}
		r.reset(testVolume, &reservation.Request{Action: reservation.UnitReset}, func() { answered.Add(1) })
		synctest.Wait()
		if len(f.sent()) != 2 || answered.Load() != 4 {
			t.Errorf("sent %v, %d answered", f.sent(), answered.Load())
		}
	})
}

// TestResetBehindOthers: a reset that is queued behind another request during a metaserver outage is sent afterwards. Its callback
// is not called, because its host has long since received a failure.
func TestResetBehindOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		f.lose = 1 << 30
		f.awaitReply = &metav1.AwaitResetReply{Raised: true}
		runs(t, r)
		r.releaseLegacy(testVolume, &reservation.Request{Action: reservation.NexusLost, Since: 5})
		var answered atomic.Int32
		for range 2 {
			r.reset(testVolume, &reservation.Request{Action: reservation.UnitReset}, func() { answered.Add(1) })
		}
		time.Sleep(resetMax)
		f.mu.Lock()
		f.lose = 0
		f.mu.Unlock()
		err := r.flush(t.Context(), testVolume)
		synctest.Wait()
		if last := f.sent()[len(f.sent())-1]; err != nil || last.GetAction() != uint32(reservation.UnitReset) || answered.Load() != 0 ||
			len(f.awaited) != 0 {
			t.Errorf("with a metaserver again %v, sent %v, %v awaited, %d answered", err, last, f.awaited, answered.Load())
		}
	})
}

// TestResetsOfTwoUnits: the response to ResetAwaited for one logical unit is acted on before it expires, however long the response
// for another unit takes.
func TestResetsOfTwoUnits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := newFakeMeta(3)
		f.asking = 10 * time.Millisecond
		f.left = 500 * time.Millisecond
		f.unanswered = testVolume + 1
		units := map[layout.VolumeID]*lu.Unit{}
		all := map[uint64]*backend.Reservations{}
		for id := testVolume; id <= testVolume+1; id++ {
			units[id] = newTestUnit(t)
			units[id].SetReservations(unreserved(3))
			q := &reservation.Request{Action: reservation.UnitReset, Nexus: reservation.Nexus{Initiator: "iqn.a", Port: 1}}
			all[uint64(id)] = &backend.Reservations{Access: 4, State: new(reservation.State).Apply(q).State}
		}
		r.unit = func(id layout.VolumeID) *lu.Unit { return units[id] }
		r.port = func() uint16 { return 2 }
		began := time.Now()
		go r.checkResets(t.Context(), all)
		for i, want := range []time.Duration{f.asking, resetCheckTimeout} {
			id := testVolume + layout.VolumeID(i)
			time.Sleep(want - time.Since(began))
			synctest.Wait()
			now := units[id].Reservations()
			if now != all[uint64(id)] || now.State.Events[0].Abort != (id == testVolume) {
				t.Errorf("after %v unit %d knows %+v", want, id, now.State)
			}
		}
	})
}

// TestResetElsewhere: a reset through another gateway aborts commands only while its response is still waiting. That time counts
// from the call of ResetAwaited.
func TestResetElsewhere(t *testing.T) {
	for _, c := range []struct {
		name         string
		port         uint16
		asking, left time.Duration
		abort        bool
	}{
		{"in time", 2, 10 * time.Millisecond, 500 * time.Millisecond, true},
		{"answered", 2, 10 * time.Millisecond, 0, false},
		{"the word took longer than it holds", 2, 300 * time.Millisecond, 200 * time.Millisecond, false},
		{"no word", 2, time.Hour, time.Hour, false},
		{"a reset of this gateway", 1, 10 * time.Millisecond, 500 * time.Millisecond, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, r := newFakeMeta(3)
				f.asking, f.left = c.asking, c.left
				unit := newTestUnit(t)
				unit.SetReservations(unreserved(3))
				r.unit = func(layout.VolumeID) *lu.Unit { return unit }
				r.port = func() uint16 { return c.port }
				nexus := reservation.Nexus{Initiator: "iqn.a", Port: 1}
				next := new(reservation.State).Apply(&reservation.Request{Action: reservation.UnitReset, Nexus: nexus}).State
				r.checkResets(t.Context(), map[uint64]*backend.Reservations{uint64(testVolume): {Access: 4, State: next}})
				if next.Events[0].Abort != c.abort {
					t.Errorf("abort is %v", next.Events[0].Abort)
				}
			})
		})
	}
}
