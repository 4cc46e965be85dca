package apply

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var (
	errBad  = errors.New("damaged there too")
	errUnit = errors.New("does not fit")
)

// TestFirstCopy: chunkserver n answers after n seconds.
func TestFirstCopy(t *testing.T) {
	for _, c := range []struct {
		what string
		from []layout.ChunkserverID
		bad  layout.ChunkserverID // can not read
		unit uint64               // does not fit
		want error
		took time.Duration
	}{
		{"the first that answers", []layout.ChunkserverID{3, 1, 2}, 0, 0, nil, time.Second},
		{"the first is damaged", []layout.ChunkserverID{1, 2, 3}, 1, 0, nil, 2 * time.Second},
		{"the first does not fit", []layout.ChunkserverID{1, 2, 3}, 0, 1, nil, 2 * time.Second},
		{"none is good, the last says why", []layout.ChunkserverID{1, 2}, 1, 2, errUnit, 2 * time.Second},
		{"nobody is there", nil, 0, 0, errNoPeer, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			read := func(ctx context.Context, a copyRequest) (uint64, error) {
				cs := a.of
				select {
				case <-ctx.Done():
					return 0, ctx.Err()
				case <-time.After(time.Duration(cs) * time.Second):
				}
				if cs == c.bad {
					return 0, errBad
				}
				return uint64(cs), nil
			}
			put := func(got uint64) error {
				if got == c.unit {
					return errUnit
				}
				return nil
			}
			var requests []copyRequest
			for _, cs := range c.from {
				requests = append(requests, copyRequest{of: cs, from: 1})
			}
			err := firstCopy(t.Context(), sched.NewClock(nil), nil, requests, read, put)
			if !errors.Is(err, c.want) || time.Since(begin) != c.took {
				t.Errorf("%s: %v after %v", c.what, err, time.Since(begin))
			}
		})
	}
}

// TestFirstCopyStops: who waits is told that the host stops.
func TestFirstCopyStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := make(chan struct{})
		close(stopped)
		read := func(ctx context.Context, _ copyRequest) (uint64, error) {
			<-ctx.Done()
			return 0, ctx.Err()
		}
		err := firstCopy(t.Context(), sched.NewClock(nil), stopped, []copyRequest{{of: 2}, {of: 2, from: 7}}, read, func(uint64) error { return nil })
		if !errors.Is(err, sched.ErrStopped) {
			t.Error(err)
		}
	})
}
