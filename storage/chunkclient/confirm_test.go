package chunkclient

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// slowLeader responds to a request after a delay, and to each question for a confirmation with a status.
func slowLeader(delay time.Duration, confirms chunkwire.Status, sent *atomic.Int64) linkFunc {
	return func(c *Call) {
		if c.Request.Op == chunkwire.ConfirmLeader {
			c.Finish(nil, chunkwire.Result{Status: confirms}, nil)
			return
		}
		sent.Add(1)
		time.AfterFunc(delay, func() { c.Finish(nil, chunkwire.Result{Status: chunkwire.OK}, nil) })
	}
}

// TestConfirmations: only a confirmation keeps a request waiting, and only for a limited time.
func TestConfirmations(t *testing.T) {
	const deadline = 4 * time.Second
	for name, c := range map[string]struct {
		patient     bool
		delay       time.Duration
		confirms    chunkwire.Status
		sent        int64
		took        time.Duration
		hasResponse bool
	}{
		"slow":                {false, 3 * time.Second, chunkwire.Busy, 1, 3 * time.Second, true},
		"past the deadline":   {false, 10 * time.Second, chunkwire.Busy, 1, deadline, false},
		"patient":             {true, 10 * time.Second, chunkwire.Busy, 1, 10 * time.Second, true},
		"patient, lost":       {true, time.Hour, chunkwire.OK, 1, 31500 * time.Millisecond, false},
		"patient, deposed":    {true, 10 * time.Second, chunkwire.NotLeader, 3, deadline, false},
		"patient, old server": {true, 10 * time.Second, chunkwire.Invalid, 3, deadline, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var sent atomic.Int64
				r := routerOver(slowLeader(c.delay, c.confirms, &sent))
				r.opts.Patient = c.patient
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				began := time.Now()
				_, err := r.Do(ctx, &chunkwire.Request{Op: chunkwire.RaiseAccess, Copyset: 1}, nil)
				if c.hasResponse && err != nil || !c.hasResponse && !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the error is %v", err)
				}
				if took := time.Since(began); took != c.took || sent.Load() != c.sent {
					t.Errorf("sent %d times in %v", sent.Load(), took)
				}
			})
		})
	}
}
