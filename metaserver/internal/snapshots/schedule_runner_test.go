package snapshots

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// eventually waits for a condition.
func (r *rig) eventually(what string, so func() bool) {
	r.t.Helper()
	testenv.Poll{Every: 5 * time.Millisecond}.Eventually(r.t, what, so)
}

// has reports whether a snapshot is ready.
func (r *rig) has(volume, name string) bool {
	_, _, _, err := r.Show(volume, name)
	return err == nil
}

// TestStuckSchedulesDelayNoOthers: a schedule keeps its times while many others wait for a copyset. Each of these has one attempt at a time.
func TestStuckSchedulesDelayNoOthers(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const stuck = 3 * scheduleConcurrency
		r := newRig(t)
		var attempts atomic.Int32
		r.inject(func(_ context.Context, c layout.CopysetID, step cut.Step, _ uint64) error {
			if c != 3 || step != cut.Wake {
				return nil
			}
			attempts.Add(1)
			<-t.Context().Done()
			return errSilent
		})
		for i := range stuck {
			r.must(r.schedule(time.Minute, "5", fmt.Sprint("far", farFirst+i)))
		}
		r.must(r.schedule(time.Minute, "5", "a"))
		r.eventually("all schedules start", func() bool { return attempts.Load() >= stuck && r.has("a", "auto-20261201-000000") })
		r.ahead.Store(int64(time.Minute))
		r.eventually("the next snapshot", func() bool { return r.has("a", "auto-20261201-000100") })
		if n := attempts.Load(); n != stuck {
			t.Errorf("%d attempts of %d schedules", n, stuck)
		}
	})
}
