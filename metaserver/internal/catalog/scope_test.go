package catalog

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

func (r *rig) within(quota uint64, volumes ...string) context.Context {
	return r.Within(r.t.Context(), &Scope{User: "u", Prefix: "a", Quota: quota}, &Subjects{Volumes: volumes})
}

// TestQuotaConcurrently: of many calls that each fit the quota, exactly as many succeed as fit together.
func TestQuotaConcurrently(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		var wg sync.WaitGroup
		var made atomic.Int32
		for i := range 24 {
			wg.Go(func() {
				ctx := r.within(24 << 20)
				name := fmt.Sprint("a", i)
				var err error
				if i%2 == 0 {
					err = r.clone(ctx, "a", name)
				} else {
					_, err = r.Volumes.Create(ctx, VolumeSpec{Name: name, Import: i%4 == 1, Geometry: placement.Geometry{Size: 4 << 20}})
				}
				if err == nil {
					made.Add(1)
				} else if !apierr.Is(err, apierr.Exhausted) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		r.term()
		if made.Load() != 5 || r.Volumes.Provisioned("a") != 24<<20 {
			t.Errorf("%d calls succeeded, and %d bytes are provisioned", made.Load(), r.Volumes.Provisioned("a"))
		}
	})
}

// TestQuota: whatever raises the provisioned size is checked, and nothing else is refused, even above the quota.
func TestQuota(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		ctx := r.within(8 << 20)
		over := r.refused("has a quota of 8MiB")
		over(r.Volumes.Resize(ctx, "a", 9<<20))
		_, err := r.Volumes.Resize(ctx, "a", 8<<20)
		r.must(err)
		r.must(r.take("a", "large"))
		r.must(r.rollback(ctx, "shrink"))
		r.must(r.clone(ctx, "a", "a2"))
		undo := func(ctx context.Context) error {
			_, err := r.Clones.Rollback(ctx, rollbackTo("a", "large"))
			return err
		}
		over(undo(ctx))
		_, err = r.Trash.Delete(r.within(1<<20), DeleteRequest{Name: "a2"})
		r.must(err)

		r.stuck("rebase", func(ctx context.Context) error {
			return undo(r.Within(ctx, &Scope{Prefix: "a", Quota: 8 << 20}, &Subjects{}))
		})
		over(r.Trash.Undelete(ctx, "a2", "", "")) // the rollback has reserved its size
		r.fail("")
		r.until(func() bool { return r.volume("a").Size == 8<<20 })
		_, err = r.Volumes.Rename(r.within(1<<20), "a", "a3")
		r.must(err)
	})
}

// TestScopeInTransaction: a call that was admitted changes nothing once its volume has left the scope.
func TestScopeInTransaction(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		naa := fmt.Sprintf("naa:%x", r.volume("a").NAA)
		ctx := r.within(0, naa)
		gone := r.refused("there is no volume")
		_, err := r.Volumes.Rename(t.Context(), "a", "b")
		r.must(err)
		gone(r.Volumes.Rename(ctx, naa, "a"))
		gone(r.clone(ctx, naa, "a2"))
		gone(r.Snapshots.Create(ctx, &snapshots.CreateRequest{Volumes: []string{naa}, Name: "late"}))
		gone(r.Snapshots.Delete(ctx, []string{naa}, "s"))
		gone(r.Trash.Delete(ctx, DeleteRequest{Name: naa, WithSnapshots: true}))
		r.refused("outside the prefix")(r.Volumes.Resize(r.within(0), "b", 1<<30)) // a call whose rule has missed a subject
		if v := r.View(); len(v.Volumes) != 1 || v.Volumes[0].Name != "b" || v.Volumes[0].Size != 4<<20 || v.Snapshots[1].Ready != 1 {
			t.Errorf("%+v, %+v", v.Volumes[0], v.Snapshots)
		}
	})
}
