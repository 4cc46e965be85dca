package volumes

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

var testNexus = reservation.Nexus{Initiator: "iqn.a", Port: 1}

// soon waits for a condition.
var soon = testenv.Poll{Limit: 30 * time.Second, Every: time.Millisecond}.Eventually

// awaitDone waits for the end of a fence.
func awaitDone(t *testing.T, done <-chan struct{}) {
	t.Helper()
	select {
	case <-done:
	case <-time.After(10 * time.Second):
		t.Fatal("does not end")
	}
}

// TestAbortsWaitForChanges: a fence waits for the changes whose commands were aborted, and for no others. Nothing is asked for after
// the abort.
func TestAbortsWaitForChanges(t *testing.T) {
	ask := func(ctx context.Context, m *volumeBackend) error {
		_, err := m.Reserve(ctx, &reservation.Request{Nexus: testNexus, Action: reservation.Preempt})
		return err
	}
	f, r := newFakeMeta(3)
	f.lose = 1 << 30
	f.late = true
	bs := testBackends(t, newFakeStore())
	bs.reserver = r
	m := bs.open(testVolume, testNexus.Initiator)
	ctx, abort := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- ask(ctx, m) }()
	soon(t, "a request", func() bool { return len(f.sent()) > 0 })
	fence := func() <-chan struct{} {
		done := make(chan struct{})
		bs.Abort(uint64(testVolume), testNexus.Initiator, func() { close(done) })
		return done
	}
	awaitDone(t, fence()) // the command is still wanted
	abort()
	done := fence()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	runs(t, r)
	select {
	case <-done:
		t.Fatal("the change may still be made")
	case <-time.After(50 * time.Millisecond):
	}
	f.mu.Lock()
	f.lose = 0
	f.mu.Unlock()
	awaitDone(t, done)
	got := f.sent()
	if last := got[len(got)-1]; last.GetAction() != uint32(reservation.Withdraw) || !bytes.Equal(last.GetRequest(), got[0].GetRequest()) {
		t.Errorf("sent %v, then %v", got[0], last)
	}
	if err := ask(ctx, m); err == nil || len(f.sent()) != len(got) {
		t.Error("something is asked for after the abort", err)
	}
}
