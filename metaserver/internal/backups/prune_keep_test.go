package backups

import (
	"context"
	"slices"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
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

// Three manifests are gone after a metadata restore. One backup was deleted in the lost history, and one was made in it.
func TestRestoredMetadataKeepsVanishedBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		removed, vanished, intact := idOf(r.backup("db")), idOf(r.backup("db")), idOf(r.backup("db"))
		restore := r.saveMetadata()
		unknown := r.backup("db").GetBackup().GetRef()
		for _, id := range []string{removed, vanished, unknown.GetId()} {
			r.lose(id, "db")
		}
		r.setHook(func(ctx context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			result, failure := r.bucket.Do(ctx, a)
			if scan := a.GetSpec().GetScan(); scan.GetFindLost() {
				result.Lost = slices.DeleteFunc(slices.Clone(scan.GetKnown()), func(ref *metav1.BackupRef) bool { return ref.GetId() != vanished })
				result.Lost = append(result.Lost, unknown)
			}
			return result, failure
		})
		restore()
		r.wantList("", true, intact)
		r.wantList("", true, intact)
		r.wantDamaged(vanished, unknown.GetId())

		j := r.ended(must(r.Prune(r.ctx, repo, ""))(t), jobs.Done)
		db := Family(r.named("db"))
		work := r.assigned(func(a *metav1.Assignment) bool {
			return a.GetJob() == j.GetId() && a.GetSpec().GetPrune().GetFamily() == db
		})
		if keep := work[0].GetSpec().GetPrune().GetKeep(); !slices.Equal(keep, []string{vanished, intact, unknown.GetId()}) {
			t.Errorf("the prune keeps %v", keep)
		}
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: unknown.GetId()}, ""))(t), jobs.Done)
		r.wantDamaged(vanished)
	})
}

// For a while, scans cannot read the manifests of a volume that exists, and of one that is deleted.
func TestUnreadableManifestDeletesNothing(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		last := r.backup("db")
		r.backup("log")
		log := Family(r.named("log"))
		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "log", Now: true}))(t)
		r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			if a.GetSpec().GetScan() != nil {
				return &metav1.WorkResult{Warnings: []string{"a manifest is unreadable"}}, nil
			}
			return nil, nil
		})
		r.wantList("", true)
		r.must(r.cat.Snapshots.DeleteUnused(r.ctx))
		r.must(r.forgetSettings(r.ctx))
		r.settle()
		if r.SettingsOf(log) == nil {
			t.Error("the settings of the deleted volume are gone")
		}

		r.setHook(nil)
		r.wantList("db", true, idOf(last))
		r.wantDamaged()
		r.wantParent(r.backup("db"), last, last)
	})
}
