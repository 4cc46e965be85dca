package backups

import (
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

func (r *rig) backupOfSnapshot(snapshot, volume string) string {
	return r.ended(must(r.Create(r.ctx, CreateRequest{Volumes: []string{volume}, Snapshot: snapshot}))(r.t), jobs.Done).GetBackup()
}

func TestLatestHasNewestData(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("old", "db")
		r.pass(time.Hour)
		newest := r.backup("db").GetBackup()
		id := newest.GetRef().GetId()
		r.backupOfSnapshot("old", "db")
		r.wantLatest("db", id)
		v := &metav1.Volume{Id: uint64(r.named("db").ID)}
		r.Describe(v)
		if v.GetBackups()[0].GetLast() != id || v.GetBackups()[0].GetLastUnixMs() != newest.GetTakenUnixMs() {
			t.Errorf("%v, want backup %s", v, id)
		}
		must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: "db", Now: true, WithSnapshots: true}))(t)
		r.wantLatest("db", id)
	})
}

func TestLatestOfOtherCluster(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		plant := func(started, taken time.Duration, scheduled bool) string {
			family := Family(r.named("db"))
			b := &metav1.VolumeBackup{
				Ref: Ref{otherCluster, family, r.now().Add(started).UTC().Format("20060102-150405") + "-000000"}.Message(), Volume: "db",
				Group: []*metav1.GroupMember{{Volume: "db", Family: family}}, Scheduled: scheduled, TakenUnixMs: r.now().Add(taken).UnixMilli(),
			}
			r.direct(otherCluster, &metav1.WorkSpec{Work: &metav1.WorkSpec_Backup{Backup: &metav1.BackupWork{Backup: b}}})
			return b.GetRef().GetId()
		}
		plant(-4*time.Hour, time.Hour, true) // the clock was ahead
		id := plant(-3*time.Hour, -3*time.Hour, true)
		plant(-time.Hour, -9*time.Hour, false)
		r.wantLatest("db", id)
	})
}

// A backup of an old snapshot does not end the alarm, even if no other backup has newer data.
func TestBackupOfOldSnapshotIsLate(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.snap("older", "db")
		r.pass(time.Hour)
		r.snap("old", "db")
		r.pass(48 * time.Hour)
		must(r.schedule(hourly("5", "log"), false))(t)
		c := *r.cat.Snapshots.Schedules.List()[0].Schedule
		since := *c.Backup
		c.Backup, since.SinceUnixMs = &since, r.now().Add(-72*time.Hour).UnixMilli()
		late := func() bool {
			v := r.named("db")
			r.Backups.mu.RLock()
			defer r.Backups.mu.RUnlock()
			return r.late(&c, v)
		}
		for _, snapshot := range []string{"old", "older"} {
			r.backupOfSnapshot(snapshot, "db")
			if !late() {
				t.Errorf("not late after a backup of snapshot %s", snapshot)
			}
		}
		r.backup("db")
		if late() {
			t.Error("late after a backup of the current data")
		}
	})
}
