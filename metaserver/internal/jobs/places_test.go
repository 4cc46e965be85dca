package jobs

import (
	"context"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// planned starts a backup of one volume, and gives it slices of the given sizes.
func (w *world) planned(repository, volume string, sizes ...uint64) (id uint64) {
	w.update(func(x *metastore.Tx) error {
		j, err := w.e.Start(x, Job{Kind: "backup", Repository: repository, Parts: []Part{{Volume: volume, Key: volume}}})
		w.must(err)
		id = j.ID
		return nil
	})
	a := w.request(&metav1.ClaimWorkRequest{Others: true})
	result := &metav1.WorkResult{}
	for i, size := range sizes {
		result.Slices = append(result.Slices, &metav1.PlannedSlice{Slice: uint32(i), Bytes: size})
	}
	w.finish("w", a, result)
	return id
}

// request returns what the worker "w" gets for some room, or nil.
func (w *world) request(r *metav1.ClaimWorkRequest) *metav1.Assignment {
	r.Worker = identity("w")
	r.Held = w.held["w"]
	a, err := w.e.ClaimWork(context.WithoutCancel(w.t.Context()), r, machineOf("w"))
	w.must(err)
	if a != nil {
		w.held["w"] = append(w.held["w"], a.GetClaim())
	}
	return a
}

// nextSlice asks for a slice as a real worker does, and checks whose it is. 0 stands for none.
func (w *world) nextSlice(want uint64) *metav1.Assignment {
	w.t.Helper()
	a := w.request(&metav1.ClaimWorkRequest{Slices: len(w.held["w"]) < 2, Spare: len(w.held["w"]) < 4})
	if a.GetJob() != want {
		w.t.Fatalf("got a slice of job %d, want %d", a.GetJob(), want)
	}
	return a
}

// Slow slices never take the place of a small job, or that of another repository.
func TestSparePlaces(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		w := newWorld(t)
		added := w.add("other", "s3://bucket/other")
		w.finish("w", w.claim("w"), &metav1.WorkResult{RepositoryId: "id-other"})
		w.must(<-added)
		slow := w.planned("r", "slow", sliceSize, sliceSize, sliceSize)
		w.nextSlice(slow)
		w.nextSlice(slow)
		w.planned("r", "large", sliceSize)
		w.nextSlice(0)

		small := w.planned("r", "small", 4096, 4096)
		first := w.nextSlice(small)
		w.planned("r", "small too", smallJobMax)
		w.nextSlice(0)

		elsewhere := w.planned("other", "elsewhere", sliceSize, sliceSize)
		w.nextSlice(elsewhere)
		w.finish("w", first, &metav1.WorkResult{})
		a := w.request(&metav1.ClaimWorkRequest{Spare: true})
		if a == nil || w.show(a.GetJob()).GetTotal() > smallJobMax {
			t.Errorf("the last place went to %v, want a small job", a)
		}
	})
}

// A backup keeps its slices through an outage of any length and a failover. It ends only if it is canceled, or blocks the
// prune that would free space for it.
func TestBackupWaitsWithItsSlices(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]*metav1.WorkFailure{
		"unreachable": {Kind: temporary, Text: "timeout"},
		"unmounted":   {Kind: noRepository, Text: "not mounted"},
		"full":        {Kind: denied, Text: "no space", Full: true},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				w := newWorld(t)
				outage := func() {
					for range failuresMin {
						w.pass(time.Hour, "w")
						w.send("w", &metav1.FinishClaimRequest{Claim: w.claim("w").GetClaim(), Failure: f})
					}
				}
				id := w.planned("r", "a", 1<<20, 1<<20, 1<<20)
				w.finish("w", w.claim("w"), &metav1.WorkResult{})
				outage()
				w.failover()
				outage()
				w.await(id, "running", f.GetText())
				w.pass(pauseMax, "w")
				a := w.claim("w")
				if a.GetSlice() == 0 {
					t.Error("the finished slice is repeated")
				}
				w.finish("w", a, &metav1.WorkResult{})

				w.start("prune", "a")
				outage()
				if f.GetFull() {
					w.await(id, "failed", "which frees space")
					return
				}
				w.await(id, "running", f.GetText())
				w.must(w.e.CancelJob(t.Context(), id))
				w.await(id, "canceled", "")
			})
		})
	}
}
