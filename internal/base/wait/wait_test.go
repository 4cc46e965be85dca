package wait

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestUntil(t *testing.T) {
	for _, c := range []struct {
		name   string
		calls  int // after which the condition holds or fails
		result error
		want   error
		took   time.Duration
	}{
		{"at once", 1, nil, nil, 0},
		{"later", 3, nil, nil, 2 * time.Second},
		{"failure", 2, io.EOF, io.EOF, time.Second},
		{"never", 100, nil, context.DeadlineExceeded, 4500 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 4500*time.Millisecond)
			defer cancel()
			began := time.Now()
			calls := 0
			err := Until(ctx, time.Second, func() (bool, error) {
				calls++
				if calls < c.calls {
					return false, nil
				}
				return c.result == nil, c.result
			})
			if took := time.Since(began); !errors.Is(err, c.want) || took != c.took {
				t.Errorf("%s: %v after %v, want %v after %v", c.name, err, took, c.want, c.took)
			}
		})
	}
}

func TestSleepReportsADoneContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 { // the timer is ready too
		if err := Sleep(ctx, 0); !errors.Is(err, context.Canceled) {
			t.Fatalf("Sleep returned %v", err)
		}
	}
}

func TestSignal(t *testing.T) {
	c := make(chan struct{}, 1)
	Signal(c)
	Signal(c) // must not block
	if len(c) != 1 {
		t.Errorf("%d signals are pending, want 1", len(c))
	}
}
