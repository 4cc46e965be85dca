package catalog

import (
	"maps"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// TestSerialsFollowRecords: the index from which a new volume learns of used serial numbers has those of all records.
func TestSerialsFollowRecords(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.roomy.Store(true)
		check := func(after string) {
			t.Helper()
			r.w.RLock()
			defer r.w.RUnlock()
			want := map[string]int{}
			for v := range r.Volumes.all() {
				want[v.Serial]++
			}
			if !maps.Equal(r.Volumes.mu.serials, want) {
				t.Errorf("after %s: %v, want %v", after, r.Volumes.mu.serials, want)
			}
		}
		check("the creation")
		deleted, err := r.Trash.Delete(t.Context(), DeleteRequest{Name: "a", WithSnapshots: true})
		r.must(err)
		check("a deletion")
		r.term()
		check("a failover")
		_, err = r.Trash.Undelete(t.Context(), "a", "", "")
		r.must(err)
		check("an undelete")
		r.must(r.w.Update(t.Context(), func(x *metastore.Tx) error { r.Volumes.forget(x, deleted.Volume.ID); return nil }))
		check("the removal of a record")
	})
}
