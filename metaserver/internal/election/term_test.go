package election

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// testTerm returns a term whose short lease of one second was last renewed at the given time.
func testTerm(sent time.Time) (*Term, *lease) {
	term := &Term{long: &lease{ttl: longTTL}, lost: make(chan struct{})}
	short := &lease{ttl: time.Second}
	term.long.renewed(time.Now())
	short.renewed(sent)
	term.setShort(short)
	return term, short
}

// TestDeadline: a term is valid from the sending of a renewal for less than the lease, however the process was stopped.
func TestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			name string
			sent time.Duration // ago
			want bool
		}{
			{"just sent", 0, true},
			{"well within", 700 * time.Millisecond, true},
			{"within the margin", 850 * time.Millisecond, false},
			{"the answer was read long after the request was sent", 5 * time.Second, false},
		} {
			term, _ := testTerm(time.Now().Add(-c.sent))
			if got := term.Valid(); got != c.want {
				t.Errorf("%s: valid %v, want %v", c.name, got, c.want)
			}
		}
		term, short := testTerm(time.Now())
		short.renewed(time.Now().Add(-time.Minute))
		if !term.Valid() {
			t.Error("an answer that came late has ended the term")
		}
		term.End()
		term.End()
		if term.Valid() {
			t.Error("valid after its end")
		}
	})
}

// TestPause: work stops before the short lease can expire, and starts again only once the key is on the long one.
func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		term, short := testTerm(began)
		err := term.While(t.Context(), func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) })
		if took := time.Since(began); !errors.Is(err, errPaused) || took >= short.ttl {
			t.Errorf("running work: %v after %v", err, took)
		}
		moved := time.Now().Add(10 * time.Second)
		time.AfterFunc(time.Until(moved), func() { term.setShort(nil) })
		var started time.Time
		err = term.While(t.Context(), func(context.Context) error {
			started = time.Now()
			return nil
		})
		if err != nil || started.Before(moved) {
			t.Errorf("new work: %v, started %v before the move", err, moved.Sub(started))
		}
		time.Sleep(term.long.trusted())
		if term.Valid() {
			t.Error("valid although the long lease may have expired")
		}
	})
}
