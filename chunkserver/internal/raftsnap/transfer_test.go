package raftsnap

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
)

// TestTransferIsGivenUp: a transfer may take as long as it likes while something goes, and its leader leads.
func TestTransferIsGivenUp(t *testing.T) {
	const steps = 5
	failed := errors.New("failed")
	for name, x := range map[string]struct {
		leads time.Duration // for how long the image is wanted
		last  error         // how it ends by itself; nil: it does not
		want  error
		after time.Duration
	}{
		"slow, and fails": {time.Hour, failed, failed, steps * (stallMax - time.Minute)},
		"stands still":    {time.Hour, nil, errStalled, steps*(stallMax-time.Minute) + stallMax},
		"not wanted":      {time.Minute, nil, errObsolete, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock := sched.NewClock(nil)
				tr := &Transfer{}
				err := tr.run(t.Context(), clock, func() bool { return clock.Now() < x.leads }, func() {}, func(ctx context.Context) error {
					for range steps {
						if err := clock.Sleep(ctx, stallMax-time.Minute, nil); err != nil {
							return err
						}
						tr.Sent.Add(1)
					}
					if x.last == nil {
						<-ctx.Done()
						return ctx.Err()
					}
					return x.last
				})
				if took := clock.Now(); !errors.Is(err, x.want) || took < x.after || took > x.after+2*watchEvery {
					t.Errorf("%v after %v, want %v after %v", err, took, x.want, x.after)
				}
			})
		})
	}
}
