package backups

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

// setBack sets the clock back between two terms.
func (r *rig) setBack(d time.Duration) {
	r.stop()
	r.skew.Add(-int64(d))
	r.open(false)
}

func TestLatestAfterClockWentBack(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("old", "db")
		r.backup("db")
		for _, step := range []time.Duration{20 * time.Minute, 365 * 24 * time.Hour} {
			r.setBack(step)
			id := idOf(r.backup("db"))
			r.wantLatest("db", id)
			r.backupOfSnapshot("old", "db")
			r.wantLatest("db", id)
		}
		r.setBack(time.Hour)
		r.snap("frozen", "db")
		r.wantLatest("db", r.backupOfSnapshot("frozen", "db"))
	})
}

func TestLatestAmongRepositories(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		other := access()
		other.Url = "/other"
		must(r.e.Repositories.Add(r.ctx, &metav1.AddRepositoryRequest{Name: "other", Access: other}, ""))(t)
		backUp := func(repository, snapshot string) string {
			return r.ended(must(r.Create(r.ctx, CreateRequest{Volumes: []string{"db"}, Repository: repository, Snapshot: snapshot}))(t), jobs.Done).GetBackup()
		}
		r.snap("old", "db")
		backUp(repo, "")
		r.setBack(24 * time.Hour)
		id := backUp("other", "")
		backUp(repo, "old")
		r.wantLatest("db", id)
		plan := &metav1.SalvagePlan{Volumes: []*metav1.SalvageOfVolume{{Id: uint64(r.named("db").ID)}}}
		r.DescribeSalvage(plan)
		if got := plan.GetVolumes()[0].GetLastBackup(); got != id {
			t.Errorf("a salvage names backup %s, want %s", got, id)
		}
	})
}

func TestLatestAfterMetadataRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		restore := r.saveMetadata()
		for range 3 {
			r.backup("db")
		}
		r.skew.Add(-int64(24 * time.Hour))
		restore()
		r.ids("", true)
		w := r.backup("db")
		if w.GetBackup().GetSequence() < r.era<<20 || w.GetBackup().GetMaybeOlder() {
			t.Error(w)
		}
		r.wantLatest("db", idOf(w))
	})
}

// The repository has a number that no machine remembers, or a backup by the previous release whose clock was ahead.
func TestLatestAfterUnknownHistory(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for volume, sequence := range map[string]uint64{"db": 1000, "log": 0} {
			family, ahead := Family(r.named(volume)), r.now().AddDate(1, int(sequence/1000), 0)
			b := &metav1.VolumeBackup{
				Ref: Ref{ownCluster, family, ahead.Format("20060102-150405") + "-000000"}.Message(), Volume: volume,
				Group: []*metav1.GroupMember{{Volume: volume, Family: family}}, Sequence: sequence, TakenUnixMs: ahead.UnixMilli(),
			}
			r.direct(ownCluster, &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: b}}})
			r.ids("", true)
			r.snap("frozen", volume)
			r.wantLatest(volume, r.backupOfSnapshot("frozen", volume))
		}
	})
}

// A standby may have applied the deleted backup, and must not go back from there.
func TestMarkOutlastsTheNewerBackup(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("old", "db")
		must(r.Delete(r.ctx, &metav1.BackupSelector{Id: idOf(r.backup("db"))}, ""))(t)
		r.settle()
		j := r.ended(must(r.Create(r.ctx, CreateRequest{Volumes: []string{"db"}, Snapshot: "old"}))(t), jobs.Done)
		if w := r.workOf(j, "db"); !w.GetBackup().GetMaybeOlder() {
			t.Error(w)
		}
	})
}

func TestScheduledBackupAfterClockWentBack(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.schedule(hourly("24", "db"), false))(t)
		for n := 1; n <= 4; n++ {
			r.served()
			r.settle()
			if got := r.ids("db", false); len(got) != n {
				t.Fatalf("backups after %d runs: %v", n, got)
			}
			if n == 2 {
				r.setBack(time.Hour)
			} else {
				r.pass(time.Hour)
			}
		}
	})
}

func TestJumpDoesNotEndGraceAfterRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db"))
		r.saveMetadata()()
		r.ids("", true)
		want := func(protected bool) {
			t.Helper()
			v := r.named("db")
			r.mu.RLock()
			defer r.mu.RUnlock()
			if r.inGrace(r.list(repo), id) != protected || (r.o.Store.Uptime.Now() < v.Restore.Grace) != protected {
				t.Fatalf("want protection %v: %+v, %+v", protected, r.list(repo).scanned, v.Restore)
			}
		}
		r.setBack(-365 * 24 * time.Hour)
		want(true)
		r.pass(restoreGrace + time.Minute)
		want(false)
	})
}

func TestLatestInRepositoryThatWasRemoved(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("old", "db")
		id := idOf(r.backup("db"))
		r.must(r.e.Repositories.Remove(r.ctx, repo))
		r.failover()
		other := access()
		other.Url = "/other"
		must(r.e.Repositories.Add(r.ctx, &metav1.AddRepositoryRequest{Name: "other", Access: other}, ""))(t)
		r.backupOfSnapshot("old", "db")
		if w := r.backup("log"); w.GetBackup().GetMaybeOlder() {
			t.Error(w)
		}
		r.addRepository()
		r.ids("", true)
		r.wantLatest("db", id)
	})
}
