package backups

import (
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// TestSlowBackupIsOverdue: neither a running job nor the recent end of one makes old data count as new.
func TestSlowBackupIsOverdue(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		reached, release := r.blocking(isSlice)
		p := hourly("5", "db")
		p.Every = time.Minute
		must(r.schedule(p, false))(t)
		reached()
		for minute := range 16 {
			if h := r.Health(); h.count() > 0 {
				t.Fatalf("after %d minutes: %v", minute, h)
			}
			time.Sleep(time.Minute) // a jump of the clock would end the worker's claim
		}
		r.Health()
		time.Sleep(time.Minute)
		h := r.Health()
		if h.count() != 1 || len(h.Overdue) != 1 || h.Overdue[0].Job == nil || h.Overdue[0].LastUnixMs != 0 {
			t.Fatal("during the first backup:", h)
		}
		m := &metav1.Volume{Id: uint64(r.named("db").ID)}
		r.Describe(m)
		if !m.GetBackups()[0].GetOverdue() {
			t.Error(m)
		}

		first := h.Overdue[0].Job.GetId()
		reached, releaseNext := r.blocking(func(a *metav1.Assignment) bool { return isSlice(a) && a.GetJob() != first })
		release()
		reached()
		if h := r.Health(); len(h.Overdue) != 1 || h.Overdue[0].LastUnixMs == 0 {
			t.Fatal("after the first backup, whose snapshot is old:", h)
		}
		releaseNext()
		r.settle()
		if h := r.Health(); h.count() > 0 {
			t.Error("after the next backup:", h)
		}
	})
}

// TestWaitingBackupIsFailing: a job that keeps retrying is reported once, with or without a schedule.
func TestWaitingBackupIsFailing(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.failing(metav1.FailureKind_FAILURE_KIND_TEMPORARY, isSlice)
		must(r.schedule(hourly("5", "db"), false))(t)
		must(r.Create(r.ctx, CreateRequest{Volumes: []string{"log"}}))(t)
		r.await("two errors", func() bool {
			all := r.e.List(false)
			return len(all) == 2 && all[0].GetError() != "" && all[1].GetError() != ""
		})
		h := r.observe(alarmAfter)
		if h.count() != 2 || len(h.Failing) != 2 || h.Failing[0].Job == nil || h.Failing[1].Volumes[0] != "log" {
			t.Fatal(h)
		}
		r.setHook(nil)
		r.pass(time.Minute)
		r.settle()
		if h := r.Health(); h.count() > 0 {
			t.Error(h)
		}
	})
}

func TestRecoveredScheduleWaitsForWriteAccess(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		setReadOnly := func(readOnly bool) {
			must(r.e.Repositories.Update(r.ctx, &metav1.UpdateRepositoryRequest{Name: repo, ReadOnly: &readOnly}))(t)
		}
		setReadOnly(true)
		r.refused(errorOf(r.schedule(hourly("30d", "db"), false)), apierr.Precondition, "read-only")
		r.must(r.RecoverSchedule(r.ctx, hourly("30d", "db")))
		r.served()
		r.settle()
		if h := r.observe(alarmAfter); h.count() != 1 || len(h.Failing) != 1 || !strings.Contains(h.Failing[0].Cause, "--read-only=false") {
			t.Fatal(h)
		}
		setReadOnly(false)
		r.await("the first backup", func() bool { return len(r.ids("db", false)) == 1 })
		r.settle()
		if h := r.Health(); h.count() > 0 {
			t.Error(h)
		}
	})
}

func TestManifestHasTheInterval(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		byHand := func(volume string) uint32 {
			return r.backup(volume).GetBackup().GetIntervalSeconds()
		}
		must(r.schedule(hourly("5", "db"), false))(t)
		r.served()
		r.settle()
		if got := r.assigned(isBackup)[0].GetSpec().GetBackup().GetBackup(); got.GetIntervalSeconds() != 3600 {
			t.Error("scheduled:", got)
		}
		if db, log := byHand("db"), byHand("log"); db != 3600 || log != 0 {
			t.Error("by hand:", db, log)
		}
		must(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{"db"}}, false))(t)
		if got := byHand("db"); got != 0 {
			t.Error("after the end of the schedule:", got)
		}
	})
}

func TestStandbyBehind(t *testing.T) {
	t.Parallel()
	const never = 0
	for name, c := range map[string]struct {
		standby *metav1.Standby
		after   time.Duration
	}{
		"overdue":                        {&metav1.Standby{Applied: "1", Newest: "1", IntervalSeconds: 60, Overdue: true}, alarmAfter},
		"applying, but recent enough":    {&metav1.Standby{Applied: "1", Newest: "2", IntervalSeconds: 60}, never},
		"first transfer":                 {&metav1.Standby{Newest: "1", IntervalSeconds: 3600}, 81 * time.Minute},
		"no interval, and nothing newer": {&metav1.Standby{Applied: "1", Newest: "1"}, never},
		"no interval, and a newer one":   {&metav1.Standby{Applied: "1", Newest: "2"}, 31 * time.Minute},
	} {
		began := time.Now()
		o := &observation{}
		var after time.Duration
		for d := time.Duration(0); d < 3*time.Hour && after == never; d += time.Minute {
			o = &observation{now: began.Add(d), was: o.next, next: map[string]time.Time{}}
			var h Health
			o.standbyProblems(&h, []*metav1.Standby{c.standby})
			if len(h.StandbyBehind) > 0 {
				after = d
			}
		}
		if after != c.after {
			t.Errorf("%s: behind after %v, want %v", name, after, c.after)
		}
	}
}
