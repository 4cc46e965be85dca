package backups

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

func isScrubPlan(a *metav1.Assignment) bool { return a.GetSpec().GetScrub() != nil && !isSlice(a) }

// scrubsFind makes each scrub of db find damage in the backups from first to last.
func (r *rig) scrubsFind(first, last string) {
	db := Family(r.named("db"))
	r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
		if a.GetSpec().GetScrub().GetFamily() != db || !isSlice(a) {
			return nil, nil
		}
		spans := []*metav1.BackupSpan{{First: first, Last: last}}
		return &metav1.WorkResult{Damage: &metav1.BackupDamage{Cause: "injected", Slices: []uint32{0}, Backups: spans}}, nil
	})
}

func (r *rig) wantDamaged(want ...string) {
	r.t.Helper()
	r.settle()
	var got []string
	for _, p := range r.Health().Damaged {
		got = append(got, p.Backups...)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("damaged backups %v, want %v", got, want)
	}
}

func TestPassReadsEachFamilyOnce(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db", "log"))
		r.scrubsFind(id, id)
		read := func(after time.Duration, want int) *metav1.RepositoryScrub {
			t.Helper()
			r.pass(after)
			for range 2 {
				r.must(r.continuePasses(r.ctx))
				r.settle()
			}
			regular := r.assigned(func(a *metav1.Assignment) bool { return isScrubPlan(a) && a.GetSpec().GetScrub().GetShare() > 0 })
			if len(regular) != want {
				t.Fatalf("%d scrubs, want %d", len(regular), want)
			}
			return r.e.Repositories.Messages()[0].GetScrub()
		}
		read(0, 0)
		read(day+time.Minute, 1)
		r.failover()
		if s := read(14*day, 1); s.GetPercent() != 50 || s.GetFinishedUnixMs() != 0 {
			t.Error(s)
		}
		if s := read(2*day, 2); s.GetPercent() != 100 || s.GetFinishedUnixMs() == 0 {
			t.Error(s)
		}
		r.wantDamaged(id)
		r.must(r.AcceptDamage(r.ctx, repo))
		read(15*day, 3)
		r.wantDamaged()
		must(r.e.Repositories.Update(r.ctx, &metav1.UpdateRepositoryRequest{Name: repo, ScrubDays: new(uint32(0))}))(t)
		read(60*day, 3)
	})
}

// No backup of the other volumes of its group repairs the damage of a deleted volume, so the alarm must not ask for one.
func TestDamageOfDeletedVolume(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db", "log"))
		r.scrubsFind(id, id)
		db := Family(r.named("db"))
		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "db", Now: true}))(t)
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			marked := r.list(repo).backups[id].clone()
			marked.member(db).Damage = "injected"
			x.Put(backupTable, marked.key(), marked)
			return nil
		}))
		r.failover()
		r.wantDamaged(id)
		if volumes := r.Health().Damaged[0].Volumes; len(volumes) > 0 {
			t.Errorf("the alarm asks for a backup of %v", volumes)
		}
	})
}

// continueScrub lets some time pass, and runs the scrubs that are due then.
func (r *rig) continueScrub(after time.Duration) {
	r.pass(after)
	for range 2 {
		r.must(r.continuePasses(r.ctx))
		r.settle()
	}
}

// The storage fails to read an object for a while.
func TestLaterPassClearsMarks(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first, second := idOf(r.backup("db")), idOf(r.backup("db"))
		r.scrubsFind(first, first)
		r.continueScrub(0)
		r.continueScrub(day + time.Minute)
		r.wantDamaged(first)

		r.setHook(nil)
		r.continueScrub(31 * day)
		r.wantDamaged()
		r.wantList("", false, first, second)
	})
}

func TestPassMovesPastWhatKeepsFailing(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("db", "log")
		stuck := min(Family(r.named("db")), Family(r.named("log")))
		plan := must(proto.Marshal(&metav1.ScrubPlan{Share: 1}))(t)
		outage := func(a *metav1.Assignment) bool { return a.GetSpec().GetScrub() != nil || a.GetSpec().GetOpen() != nil }
		others := func(a *metav1.Assignment) bool { return isScrubPlan(a) && a.GetSpec().GetScrub().GetFamily() != stuck }

		r.failing(metav1.FailureKind_FAILURE_KIND_DENIED, outage)
		r.continueScrub(0)
		r.continueScrub(20 * day)
		r.continueScrub(2 * damageRetry)
		r.continueScrub(2 * damageRetry)
		if len(r.assigned(others)) > 0 {
			t.Fatal("the pass has moved on during an outage")
		}

		r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			switch {
			case a.GetSpec().GetScrub().GetFamily() != stuck:
				return nil, nil
			case isSlice(a):
				return nil, &metav1.WorkFailure{Kind: metav1.FailureKind_FAILURE_KIND_DENIED, Text: "the object is in an archive"}
			}
			return &metav1.WorkResult{Plan: plan, Slices: []*metav1.PlannedSlice{{Bytes: 1}}}, nil
		})
		r.continueScrub(2 * damageRetry)
		if len(r.assigned(others)) != 1 {
			t.Errorf("the other volume was scrubbed %d times", len(r.assigned(others)))
		}
		r.wantDamaged()
	})
}

// TestMarksOutlastRemoval: a damaged backup is still marked when its repository returns, until a scrub can read it.
func TestMarksOutlastRemoval(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.backup("log")
		id := idOf(r.backup("db"))
		r.scrubsFind(id, id)
		r.continueScrub(0)
		r.continueScrub(2 * day)
		r.continueScrub(30 * day)
		r.wantDamaged(id)
		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "db", Now: true}))(t)
		for range 2 {
			r.settle()
			r.must(r.e.Repositories.Remove(r.ctx, repo))
			r.failover()
			r.addRepository()
			r.must(r.awaitScanned(r.ctx, repo))
			r.wantDamaged(id)
		}
		r.ended(must(r.Verify(r.ctx, &metav1.BackupSelector{Id: id}, false, ""))(t), jobs.Done)
		r.wantDamaged(id)

		r.setHook(nil)
		r.ended(must(r.Verify(r.ctx, &metav1.BackupSelector{Id: id}, true, ""))(t), jobs.Done)
		r.wantDamaged()
		r.must(r.e.Repositories.Remove(r.ctx, repo))
		r.addRepository()
		r.must(r.awaitScanned(r.ctx, repo))
		r.wantDamaged()
	})
}

// TestRepairsOfOneSnapshotSlowDown: a repository that damages every backup is not filled with copies of one snapshot.
func TestRepairsOfOneSnapshotSlowDown(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		first := idOf(r.backup("db", "log"))
		const backupsMax = 10 // ends a loop
		backups := func() int { return len(r.assigned(isFinishOf("db"))) }
		r.setHook(func(_ context.Context, a *metav1.Assignment) (*metav1.WorkResult, *metav1.WorkFailure) {
			if a.GetSpec().GetScrub() == nil || !isSlice(a) || backups() >= backupsMax {
				return nil, nil
			}
			all := []*metav1.BackupSpan{{First: first, Last: "9"}}
			return &metav1.WorkResult{Damage: &metav1.BackupDamage{Cause: "injected", Slices: []uint32{0}, Backups: all}}, nil
		})
		wantAfter := func(d time.Duration, want int) {
			t.Helper()
			r.pass(d)
			r.settle()
			if got := backups(); got != want {
				t.Fatalf("%d backups, want %d", got, want)
			}
		}
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			for _, m := range r.list(repo).backups[first].Members {
				r.suspect(x, repo, m.Family, &metav1.BackupDamage{Slices: []uint32{0}})
			}
			return nil
		}))
		wantAfter(0, 2)
		r.failover()
		wantAfter(damageRetry/2, 2)
		wantAfter(damageRetry/2, 3)
		wantAfter(damageRetry, 3)
		wantAfter(damageRetry, 4)

		r.backup("db", "log") // a new snapshot is repaired at once
		wantAfter(0, 6)
	})
}
