package backups

import (
	"context"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/network/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

// Scans find nothing for a while, as with a stale listing.
func TestPruneKeepsVanishedBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		want := []string{idOf(r.backup("db")), idOf(r.backup("db"))}
		r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			switch {
			case a.GetSpec().GetScan() != nil:
				return &metav1.WorkResult{}, nil
			case isPrune(a):
				return &metav1.WorkResult{Warnings: []string{"a manifest does not exist"}}, nil
			}
			return nil, nil
		})
		for range 3 {
			j := r.ended(must(r.Prune(r.ctx, repo, ""))(t), jobs.Done)
			work := r.assigned(func(a *metav1.Assignment) bool { return a.GetJob() == j.GetId() })[0].GetSpec().GetPrune()
			if !slices.Equal(work.GetKeep(), want) {
				t.Fatalf("the prune keeps %v, want %v", work.GetKeep(), want)
			}
			r.wantList("", true)
		}
		if strings.Count(r.actions(), "damaged") != 1 || len(r.Health().Damaged) != 1 {
			t.Error(r.actions(), r.Health())
		}
		r.setHook(nil)
		r.wantList("", true, want...)
		if len(r.Health().Damaged) > 0 {
			t.Error(r.Health())
		}
	})
}

// In the lost history, a prune ran while the clock was far ahead.
func TestIDsFollowPruneRecords(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const last = "20990101-000000-000000"
		r := newRig(t)
		r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			if a.GetSpec().GetScan() != nil {
				return &metav1.WorkResult{LastId: last}, nil
			}
			return nil, nil
		})
		r.saveMetadata()()
		if id := idOf(r.backup("db")); id <= last {
			t.Errorf("backup %s is below the prune record", id)
		}
	})
}
