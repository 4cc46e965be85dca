package snapshots

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// runAt sets the clock, and waits until the only schedule has run at that time.
func (r *rig) runAt(ahead time.Duration) {
	r.t.Helper()
	r.pass(ahead)
	r.eventually("the schedule runs", func() bool {
		r.Schedules.work(r.t.Context())
		return r.Schedules.List()[0].LastUnixMs == r.o.Now().UnixMilli()
	})
}

// TestScheduleSparesAHeldSnapshot: a snapshot outlasts its rules while an export holds it, also in the next term. It goes once the export is silent.
func TestScheduleSparesAHeldSnapshot(t *testing.T) {
	t.Parallel()
	const first = "auto-20261201-000000"
	for name, life := range map[string]time.Duration{"export": holdLife, "": unnamedLife} {
		t.Run("hold-"+name, func(t *testing.T) {
			t.Parallel()
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.must(r.schedule(time.Minute, "1", "a"))
				r.runAt(0)
				b := layout.Base{Volume: 1, Version: 1}
				r.must(r.Holds.Hold(t.Context(), b, name))
				r.runAt(life)
				r.must(r.Holds.Hold(t.Context(), b, name))
				r.runAt(2 * life)
				r.term()
				r.runAt(3 * life)
				if !r.has("a", first) {
					t.Fatal("the held snapshot was deleted")
				}
				r.runAt(3*life + time.Minute)
				if r.has("a", first) {
					t.Error("the hold has not expired")
				}
				r.refused(r.Holds.Hold(t.Context(), b, "late"), "it was deleted")
				r.Holds.expire(t.Context())
				r.term()
				if r.Holds.holder(&Record{Volume: 1, Cut: 1}, true) != nil {
					t.Error("the next term has revived the hold")
				}
			})
		})
	}
}

// TestDeleteOfAHeldSnapshot: the refusal names the export. Each export has its own hold, and a client that never releases stops no deletion.
func TestDeleteOfAHeldSnapshot(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := metastore.WithEntry(t.Context(), &metastore.Entry{Caller: "user anna"})
		remove := func(name string) error {
			_, err := r.Delete(t.Context(), []string{"a", "b"}, name)
			return err
		}
		r.must(r.create("x", "", "a", "b"))
		r.must(r.create("y", "", "a", "b"))
		x := layout.Base{Volume: 2, Version: 1}
		y := layout.Base{Volume: 2, Version: 2}
		for _, name := range []string{"one", "two", ""} {
			r.must(r.Holds.Hold(ctx, x, name))
		}
		r.refused(r.Holds.Hold(ctx, x, "a/b"), "letters and digits")
		r.must(r.Holds.Release(ctx, x, "one"))
		r.term()
		r.refused(remove("x"), "snapshot b@x is held by an export, started by user anna at 2026-12-01 00:00:00 UTC")
		unheld := func() error {
			return r.update(t.Context(), func(*metastore.Tx) error { return r.Holds.Unheld(2) })
		}
		r.refused(unheld(), "within 2 minutes. To delete the snapshot now and fail the export, run ashlar volume snapshot delete b@x --force")
		r.must(r.Holds.Release(ctx, x, "two"))
		r.must(remove("x"))

		r.must(r.Holds.Hold(ctx, y, "one"))
		_, err := r.ForceDelete(t.Context(), []string{"a", "b"}, "y")
		r.must(err)
		r.must(unheld())
		r.settles("", 0)
	})
}
