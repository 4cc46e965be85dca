package backups

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
)

// salvage withholds a volume as a salvage does.
func (r *rig) salvage(number uint64, volume string) {
	r.must(r.cat.Volumes.Withhold(r.ctx, number, func(v *catalog.VolumeRecord) bool { return v.Name == volume }))
}

func (r *rig) accept(volume string) { must(r.cat.Volumes.Accept(r.ctx, volume))(r.t) }

// scheduled waits for the backup that is due, and returns its id.
func (r *rig) scheduled() string {
	r.t.Helper()
	r.served()
	r.settle()
	return slices.Max(r.ids("", false))
}

// nextHour returns the id of the next hourly backup, after retention has deleted what that replaces.
func (r *rig) nextHour() string {
	r.t.Helper()
	r.pass(time.Hour - successorAge)
	id := r.scheduled()
	r.pass(successorAge)
	r.must(r.retain(r.ctx))
	return id
}

// One salvaged volume pauses the schedule of its group.
func TestSalvagePausesSchedule(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		old := r.plantDaily(1, "db", "log")[0]
		must(r.schedule(hourly("1", "db", "log"), true))(t)
		last := r.scheduled()
		plan := &metav1.SalvagePlan{Volumes: []*metav1.SalvageOfVolume{{Id: uint64(r.named("log").ID)}}}
		r.DescribeSalvage(plan)
		if plan.GetVolumes()[0].GetLastBackup() != last || !strings.Contains(strings.Join(plan.GetWarnings(), ""), "may have newer data") {
			t.Errorf("%v, want backup %s and a warning", plan, last)
		}

		r.salvage(1, "log")
		taken := r.snapshots("db")
		// The other schedule shows that schedules have had their turn.
		r.volume("other")
		must(r.schedule(hourly("1", "other"), true))(t)
		r.pass(2 * time.Hour)
		r.await("the backup of another volume", func() bool { return len(r.ids("other", false)) > 0 })
		r.settle()
		r.must(r.retain(r.ctx))
		r.wantList("db", true, old, last)
		if now := r.snapshots("db"); !slices.Equal(now, taken) {
			t.Errorf("snapshots %v, want %v", now, taken)
		}
		r.refused(errorOf(r.Create(r.ctx, CreateRequest{Volumes: []string{"db", "log"}})), apierr.Precondition, "ashlar volume accept log")

		const why = "volume log has not been accepted after a salvage"
		v := &metav1.Volume{Id: uint64(r.named("db").ID)}
		r.Describe(v)
		if c := r.cat.Snapshots.Schedules.List()[0]; c.Paused != why || v.GetBackups()[0].GetPaused() != why {
			t.Errorf("the schedule says %q, and the volume %v", c.Paused, v)
		}
		r.accept("log")
		r.served()
		r.settle()
		if ids := r.ids("db", false); slices.Max(ids) == last {
			t.Errorf("no backup after the acceptance: %v", ids)
		}
	})
}

func TestLastBackupBeforeEachSalvageIsKept(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.schedule(hourly("1", "db", "log"), false))(t)
		first := r.scheduled()
		r.pass(successorAge)
		r.salvage(1, "log")
		r.accept("log")
		r.nextHour()
		r.failover()
		second := r.nextHour()
		r.wantList("", false, first, second)

		r.salvage(2, "db")
		r.accept("db")
		r.nextHour()
		last := r.nextHour()
		r.wantList("", false, first, second, last)
		for _, m := range must(r.List(r.ctx, &metav1.ListBackupsRequest{}))(t).GetBackups() {
			if m.GetBeforeSalvage() != (m.GetRef().GetId() != last) {
				t.Errorf("wrong mark: %v", m)
			}
		}
		if expiring := must(r.schedule(hourly("1", "db", "log"), false))(t); slices.Contains(expiring, first) {
			t.Errorf("a kept backup is said to expire: %v", expiring)
		}
		r.ended(must(r.Delete(r.ctx, &metav1.BackupSelector{Id: first}, ""))(t), jobs.Done)
		r.wantList("", false, second, last)
	})
}

// A job that is still running when the first backup after a salvage starts has the last data from before it.
func TestRunningBackupIsKeptAfterSalvage(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		reached, release := r.blocking(isSlice)
		must(r.schedule(hourly("1", "db"), false))(t)
		reached()
		running := r.e.List(false)[0]
		r.salvage(1, "db")
		r.accept("db")
		manual := r.start("db")
		release()
		r.settle()
		if before, after := r.workOf(running, "db"), r.workOf(manual, "db"); before.GetBackup().GetAfterSalvage() != "" || after.GetBackup().GetAfterSalvage() != idOf(after) {
			t.Errorf("manifests: %v and %v", before, after)
		}
		r.pass(successorAge)
		last := r.nextHour()
		r.wantList("", false, running.GetBackup(), manual.GetBackup(), last)
	})
}

// The restored metadata knows nothing of the salvage, but the manifests do.
func TestKeptBackupSurvivesMetadataRestore(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.schedule(hourly("1", "db"), false))(t)
		kept := r.scheduled()
		r.pass(successorAge)
		restore := r.saveMetadata()
		r.salvage(1, "db")
		r.accept("db")
		last := r.nextHour()
		restore()
		r.wantList("", true, kept, last)
		r.pass(restoreGrace + time.Hour + max(time.Since(r.now()), 0)) // the fake worker takes the time of a manifest from the real clock
		r.must(r.retain(r.ctx))
		if ids := r.ids("", false); ids[0] != kept {
			t.Errorf("backups %v, want %s among them", ids, kept)
		}
	})
}
