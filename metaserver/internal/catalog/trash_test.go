package catalog

import (
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// TestTrashAfterDowngrade: release 0.6.0 deletes a volume by a clock that is far behind the uptime. After the next upgrade,
// the volume stays for its time, and failovers do not start that time again.
func TestTrashAfterDowngrade(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.roomy.Store(true)
		failOverAfter := func(d time.Duration) {
			var b metastore.Batch
			b.Put("uptime", "cluster", map[string]time.Duration{"uptime": r.o.Store.Uptime.Now() + d})
			r.must(r.o.Store.Commit(t.Context(), &b))
			r.term()
			r.must(r.Trash.empty(t.Context()))
		}
		failOverAfter(7 * 24 * time.Hour)
		deleted, err := r.Trash.Delete(t.Context(), DeleteRequest{Name: "a", WithSnapshots: true})
		r.must(err)

		r.must(r.w.Update(t.Context(), func(x *metastore.Tx) error {
			v := *r.Trash.mu.volumes[deleted.Volume.ID]
			v.Trash = &TrashEntry{Until: time.Minute + r.Trash.Keep()}
			r.Volumes.put(x, &v)
			x.Put(trashTable, clockKey, map[string]time.Duration{"clock": time.Minute})
			return nil
		}))

		for _, passed := range []time.Duration{0, 40 * time.Minute} {
			failOverAfter(passed)
			trash := r.View().Trash
			if len(trash) != 1 {
				t.Fatalf("the volume was purged after %v", passed)
			}
			if left := r.Trash.Left(trash[0]); left.Round(time.Minute) != r.Trash.Keep()-passed {
				t.Errorf("%v are left after %v", left, passed)
			}
		}
	})
}
