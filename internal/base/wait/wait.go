// Package wait sleeps and polls until a context is done, and wakes a goroutine that waits for work.
package wait

import (
	"context"
	"time"
)

// Sleep returns ctx.Err() after d, or as soon as ctx is done. A loop around it thus ends with ctx, even if d is 0.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Until calls done now and after each pause, until it reports true or fails. It returns ctx.Err() if ctx is done first.
func Until(ctx context.Context, pause time.Duration, done func() (bool, error)) error {
	for {
		ok, err := done()
		if ok || err != nil {
			return err
		}
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// Signal wakes the receiver of a channel with capacity 1. It never blocks: signals that are not received yet count as one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Ready reports whether a channel is closed or has a signal, which it consumes. It never blocks.
func Ready(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
