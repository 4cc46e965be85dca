package volumes

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// TestAbortsWaitForChanges: a fence waits for the changes whose commands were aborted, for a SANITIZE that has not begun too, and for no
// others. Nothing is asked for after the abort.
func TestAbortsWaitForChanges(t *testing.T) {
	for name, ask := range map[string]func(ctx context.Context, m *volumeBackend) error{
		"PREEMPT": func(ctx context.Context, m *volumeBackend) error {
			_, err := m.Reserve(ctx, &reservation.Request{Nexus: sanitizeNexus, Action: reservation.Preempt})
			return err
		},
		"SANITIZE": func(ctx context.Context, m *volumeBackend) error {
			_, err := m.Sanitize(ctx, sanitizeNexus, sanitize.Order{Passes: 1, Block: make([]byte, 512)}, 1<<20)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			f, r := newFakeMeta(3)
			f.lose = 1 << 30
			f.late = true
			bs := testBackends(t, newFakeStore())
			bs.reserver = r
			bs.sanitizer.change = r.change
			m := bs.open(testVolume, sanitizeNexus.Initiator)
			ctx, abort := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- ask(ctx, m) }()
			soon(t, "a request", func() bool { return len(f.sent()) > 0 })
			fence := func() <-chan struct{} {
				done := make(chan struct{})
				bs.Abort(uint64(testVolume), sanitizeNexus.Initiator, func() { close(done) })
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
		})
	}
}
