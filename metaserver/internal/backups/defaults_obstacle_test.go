package backups

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

const otherRepo = "other"

func (r *rig) addOtherRepository() {
	other := access()
	other.Url = "/" + otherRepo
	must(r.e.Repositories.Add(r.ctx, &metav1.AddRepositoryRequest{Name: otherRepo, Access: other}, ""))(r.t)
}

func (r *rig) setReadOnly(repository string, readOnly bool) {
	r.t.Helper()
	r.settle()
	must(r.e.Repositories.Update(r.ctx, &metav1.UpdateRepositoryRequest{Name: repository, ReadOnly: &readOnly}))(r.t)
}

func (r *rig) wantBlocked(volumes ...string) {
	r.t.Helper()
	if blocked := r.Coverage().Blocked; !slices.Equal(blocked, volumes) {
		r.t.Errorf("blocked: %v, want %v", blocked, volumes)
	}
}

// A default schedule that had nothing to delete before a volume got its own does not excuse a loss after that has ended.
func TestEarlierLookupExcusesNoLoss(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "1")))(t)
		r.volume("new")
		r.wantKeep("new", "1")
		own := func(keep, keepBackups string) error {
			return errorOf(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{"new"}, Every: time.Hour, Keep: keep, Repository: repo, KeepBackups: keepBackups}, false))
		}
		r.must(own("10", "10"))
		r.backUpHourly("new", 3)
		r.settle()

		must(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{"new"}}, false))(t)
		r.wantBlocked("new")
		r.refused(own("1", "10"), apierr.Precondition, "--delete-snapshots")
		r.refused(own("10", "1"), apierr.Precondition, "--delete-backups")
	})
}

// The check for losses does not rely on the cache, which knows only the number of a volume's snapshots.
func TestLossIsCheckedWithoutCache(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		q := hourlyDefault("", "1")
		q.Repository = ""
		must(r.SetDefault(r.ctx, q))(t)
		r.volume("new")
		manual := []string{"a", "b"}
		for _, name := range manual {
			r.snap(name, "new")
		}
		r.wantKeep("new", "1")
		own := func(keep string) error {
			return errorOf(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{"new"}, Every: time.Hour, Keep: keep}, false))
		}
		r.must(own("10"))
		for _, name := range manual {
			must(r.cat.Snapshots.Delete(r.ctx, []string{"new"}, name))(t)
			r.pass(time.Hour)
			r.served()
		}
		r.await("two snapshots", func() bool { return len(must(r.cat.Snapshots.List("new"))(t)[0].Records) == len(manual) })

		must(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{"new"}}, false))(t)
		r.refused(own("1"), apierr.Precondition, "--delete-snapshots")
	})
}

// A default schedule takes over from a volume's own if it deletes only what that would have deleted.
func TestDefaultTakesOverFromOwnSchedule(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		group := []string{"db", "log"}
		must(r.schedule(&snapshots.ScheduleRequest{Volumes: group, Every: time.Hour, Keep: "2", Repository: repo}, false))(t)
		r.backUpHourly("db", 2)
		r.settle()
		must(r.SetDefault(r.ctx, hourlyDefault("", "2")))(t)
		must(r.SetDefault(r.ctx, hourlyDefault("short", "1")))(t)
		r.label("log", "short")

		must(r.schedule(&snapshots.ScheduleRequest{Volumes: group}, false))(t)
		r.failover()
		r.wantKeep("db", "2")
		r.wantKeep("log", "")
		r.wantBlocked("log")
		r.pass(time.Hour)
		r.await("another backup", func() bool { return len(r.ids("db", false)) == 3 })
		if n := len(r.snapshots("log")); n != 2 {
			t.Errorf("log has %d snapshots", n)
		}
	})
}

// A snapshot that the next one would displace is an obstacle only until its period ends. No record changes then.
func TestTimeEndsObstacle(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "7d")))(t)
		r.backUpHourly("db", 1)
		r.settle()
		must(r.cat.Volumes.Label(r.ctx, "db", map[string]string{labels.DefaultSchedule: labels.Off}, nil))(t)
		must(r.cat.Volumes.Label(r.ctx, "db", nil, []string{labels.DefaultSchedule}))(t)
		r.wantBlocked("db")
		r.pass(time.Hour)
		r.wantBlocked("db")

		r.pass(24 * time.Hour)
		r.wantKeep("db", "7d")
		r.await("another backup", func() bool { return len(r.ids("db", false)) == 2 })
	})
}

// The end of an obstacle can end a volume's backups. That is reported at once, and not with the next snapshot.
func TestEndOfObstacleIsReported(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "10")))(t)
		r.backUpHourly("db", 2)
		r.settle()
		weekly := &DefaultRequest{Selector: Selector{Labels: "weekly"}, ScheduleSpec: snapshots.ScheduleSpec{EverySeconds: 7 * 24 * 3600, Keep: "2"}}
		must(r.SetDefault(r.ctx, weekly))(t)
		r.label("db", "weekly")
		wantEvents := func(want int) {
			t.Helper()
			time.Sleep(3 * scheduleTick)
			if n := strings.Count(r.actions(), "unscheduled"); n != want {
				t.Errorf("%d events report the end of backups, want %d", n, want)
			}
		}
		r.wantBlocked("db")
		wantEvents(0)

		must(r.cat.Snapshots.Delete(r.ctx, []string{"db"}, r.snapshots("db")[0].Name))(t)
		r.awaitKeep("db", "2")
		wantEvents(1)
		if n := len(r.snapshots("db")); n != 1 {
			t.Errorf("db has %d snapshots before its next scheduled time", n)
		}
	})
}

// A volume keeps its backups while the repository of its new default schedule is read-only. Once it has changed over, it
// never returns to the earlier repository, which may be gone.
func TestReadOnlyAndRemovedRepository(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.addOtherRepository()
		first, second := hourlyDefault("first", "10"), hourlyDefault("second", "20")
		first.Repository = otherRepo
		must(r.SetDefault(r.ctx, first))(t)
		must(r.SetDefault(r.ctx, second))(t)
		r.label("db", "first")
		r.served()
		r.setReadOnly(repo, true)
		must(r.cat.Volumes.Label(r.ctx, "db", map[string]string{"second": ""}, []string{"first"}))(t)
		must(r.SetDefault(r.ctx, &DefaultRequest{Selector: first.Selector}))(t)
		r.failover()
		r.wantKeep("db", "10")
		r.wantBlocked("db")
		r.refused(r.e.Repositories.Remove(r.ctx, otherRepo), apierr.Precondition, "a schedule backs up db")

		r.setReadOnly(repo, false)
		r.wantKeep("db", "20")
		time.Sleep(2 * scheduleTick)
		r.settle()
		r.must(r.e.Repositories.Remove(r.ctx, otherRepo))
		r.setReadOnly(repo, true)
		r.failover()
		r.wantKeep("db", "20")
		r.wantBlocked()
	})
}

// A volume without a schedule gets the snapshots of a default schedule whose repository is read-only, and an alarm until its
// backups begin.
func TestReadOnlyRepositoryRaisesAlarm(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("gold", "10")))(t)
		r.setReadOnly(repo, true)
		r.label("db", "gold")
		r.await("a snapshot", func() bool { return len(r.snapshots("db")) == 1 })
		if h := r.observe(alarmAfter); len(h.Failing) != 1 || !strings.Contains(h.Failing[0].Cause, "read-only") {
			t.Errorf("problems: %+v", h)
		}
		r.refused(r.e.Repositories.Remove(r.ctx, repo), apierr.Precondition, "--no-backup")

		r.setReadOnly(repo, false)
		r.await("a backup", func() bool { return len(r.ids("db", false)) == 1 })
		r.settle()
		if h := r.observe(alarmAfter); h.count() > 0 {
			t.Errorf("problems: %+v", h)
		}
	})
}
