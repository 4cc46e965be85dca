package restores

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// pruneDuringRestore starts a restore in b. After some chunks, a runs change and prunes the backup. It returns the job, and
// the worker's last write, which was in progress then.
func pruneDuringRestore(a, b *site, q Request, change func()) (*metav1.Job, *metav1.RestoreWork) {
	a.write("db", content{0: "old", 1: "same", 2: "same", 3: "old"})
	id, _ := a.backup("db")
	var chunks atomic.Int64
	var late atomic.Pointer[metav1.RestoreWork]
	gone := make(chan struct{})
	b.hook.Store(new(func(ctx context.Context, w *metav1.RestoreWork) *metav1.WorkFailure {
		if w.GetBackup().GetId() != id || chunks.Add(1) <= 3 {
			return nil
		}
		late.Store(w)
		select {
		case <-gone:
		case <-ctx.Done():
		}
		return &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_GONE, Text: "the backup was deleted"}
	}))
	j, err := b.restore(id, q)
	b.must(err)
	b.until("a half-written volume", func() bool { return late.Load() != nil })
	change()
	a.prune(id)
	b.written.Store(0)
	close(gone)
	return j, late.Load()
}

// A restore of the latest backup ends with exactly the content of its successor, and writes only what it lacks of that.
func TestRestoreContinuesWithSuccessor(t *testing.T) {
	t.Parallel()
	variants(t, 3, func(t *testing.T, i int) {
		a, b := twoSites(t)
		var id string
		var want []image
		j, late := pruneDuringRestore(a, b, Request{Latest: true}, func() {
			if i == 1 {
				a.must(last(a.active().cat.Volumes.Resize(t.Context(), "db", 64*chunk)))
			}
			a.write("db", content{0: "", 3: "new"})
			id, want = a.backup("db")
		})
		if i == 2 {
			b.until("the successor", func() bool {
				shown, err := b.active().o.Jobs.Show(j.GetId())
				return err == nil && shown.GetBackup() == id
			})
			b.failover()
		}
		j = b.await(j)
		if j.GetState() != "done" || j.GetBackup() != id {
			t.Fatalf("%v, want it done with backup %s", j, id)
		}
		if b.put(late, 3, "old") == nil {
			t.Error("a write of the pruned backup is accepted")
		}
		b.expect(want, "db")
		if n := b.written.Load(); i < 2 && n != int64(len(want[0].data)-2+1) {
			t.Errorf("%d chunks were written for %v, want all but the two unchanged ones, and one zeroed", n, want[0].data)
		}
		if got := b.volume("db").Clone.Replaced.Number; got <= late.GetCurrent().GetVersion()+1 {
			t.Errorf("the end of the restore has the number %d, which a replica may have without the last writes", got)
		}
		b.until("no snapshots", func() bool { return len(b.snapshotNames("db")) == 0 })
	})
}

// A restore never yields another backup than a chosen one, or an older one than the latest.
func TestRestoreWithoutSuccessorFails(t *testing.T) {
	t.Parallel()
	for name, latest := range map[string]bool{"chosen backup": false, "only an older backup": true} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				a, b := twoSites(t)
				a.backup("db")
				j, _ := pruneDuringRestore(a, b, Request{Latest: latest}, func() {
					if !latest {
						a.backup("db")
					}
				})
				j = b.await(j)
				if j.GetState() != "failed" || !strings.Contains(j.GetError(), "was deleted") || b.find("db") != nil {
					t.Errorf("%v, want it failed, and no volume", j)
				}
			})
		})
	}
}
