package backups

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

func hourlyDefault(selector, keep string) *DefaultRequest {
	return &DefaultRequest{Selector: Selector{Labels: selector}, ScheduleSpec: snapshots.ScheduleSpec{EverySeconds: 3600, Keep: keep, Repository: repo}}
}

// keepOf returns the rules of a volume's schedule, or "".
func (r *rig) keepOf(volume string) string {
	id := r.named(volume).ID
	r.mu.RLock()
	defer r.mu.RUnlock()
	if c := r.cat.Snapshots.Schedules.Of(id); c != nil {
		return c.Keep.String()
	}
	return ""
}

func (r *rig) awaitKeep(volume, keep string) {
	r.t.Helper()
	r.await(fmt.Sprintf("%s has the rules %q", volume, keep), func() bool { return r.keepOf(volume) == keep })
}

func (r *rig) label(volume, key string) {
	must(r.cat.Volumes.Label(r.ctx, volume, map[string]string{key: ""}, nil))(r.t)
}

// A label never makes a default schedule delete what is kept now, not even one that was allowed to for other volumes.
func TestLabelDeletesNothing(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "10")))(t)
		r.awaitKeep("db", "10")
		for n := 1; n <= 3; n++ {
			r.await("a backup", func() bool { return len(r.ids("db", false)) >= n })
			r.pass(time.Hour)
		}
		short := hourlyDefault("short", "1")
		short.DeleteSnapshots = true
		short.DeleteBackups = true
		must(r.SetDefault(r.ctx, short))(t)
		r.label("db", "short")
		blocked := func() {
			t.Helper()
			r.await("db is blocked", func() bool { return slices.Equal(r.Coverage().Blocked, []string{"db"}) })
			if keep, n := r.keepOf("db"), len(r.ids("db", false)); keep != "10" || n < 3 || len(r.snapshots("db")) < 3 {
				t.Fatalf("db has the rules %q and %d backups", keep, n)
			}
		}
		blocked()
		r.failover()
		blocked()
		r.saveMetadata()()
		blocked()

		r.refused(errorOf(r.SetDefault(r.ctx, hourlyDefault("short", "1"))), apierr.Precondition, "--delete-snapshots")
		must(r.SetDefault(r.ctx, short))(t)
		r.awaitKeep("db", "1")
		if c := r.Coverage(); len(c.Blocked)+len(c.Uncovered) > 0 || r.keepOf("log") != "10" {
			t.Errorf("coverage: %+v; log has the rules %q", c, r.keepOf("log"))
		}

		// Falling back to another default schedule is a change like any other.
		must(r.SetDefault(r.ctx, hourlyDefault("long", "20")))(t)
		r.label("log", "long")
		r.awaitKeep("log", "20")
		r.label("log", "short") // the older of two equally specific ones applies
		r.await("log is blocked", func() bool { return slices.Equal(r.Coverage().Blocked, []string{"log"}) })
		must(r.SetDefault(r.ctx, &DefaultRequest{Selector: short.Selector}))(t)
		r.awaitKeep("db", "10")
		r.refused(r.e.Repositories.Remove(r.ctx, repo), apierr.Precondition, "default-schedule")
	})
}

func TestFollowersAreSpread(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		const volumes = 60
		r := newRig(t)
		for n := range volumes - 2 {
			r.volume(fmt.Sprint("v", n))
		}
		q := hourlyDefault("", "1")
		q.Repository = ""
		began := r.now()
		must(r.SetDefault(r.ctx, q))(t)
		hour := began.Truncate(time.Hour).Add(time.Hour)
		starts := map[time.Time]bool{}
		for _, c := range r.cat.Snapshots.Schedules.List() {
			next := c.After(hour.Add(-time.Second))
			if next.Before(hour) || next.Sub(hour) >= 15*time.Minute || starts[next] || c.After(next) != next.Add(time.Hour) {
				t.Errorf("%s runs at %v, and then at %v", c.Names, next, c.After(next))
			}
			starts[next] = true
		}
		if len(starts) != volumes {
			t.Errorf("%d of %d volumes have a schedule", len(starts), volumes)
		}
	})
}

func TestLimitOfDefaults(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for n := range defaultsMax {
			must(r.SetDefault(r.ctx, hourlyDefault(fmt.Sprint("a,b=", n), "1")))(t)
		}
		r.refused(errorOf(r.SetDefault(r.ctx, hourlyDefault("c", "1"))), apierr.Exhausted, "limit")
		must(r.SetDefault(r.ctx, hourlyDefault(" b==0, a,a", "2")))(t) // the same selector
	})
}

// The settings of a deleted volume last exactly as long as its backups.
func TestSettingsLastAsLongAsBackups(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		id := idOf(r.backup("db"))
		r.label("db", "after-the-backup")
		family := Family(r.named("db"))
		for _, name := range []string{"db", "log"} {
			must(r.cat.Trash.Delete(r.ctx, catalog.DeleteRequest{Name: name, Now: true, WithSnapshots: true}))(t)
		}
		r.failover()
		r.must(r.forgetSettings(r.ctx))
		if s := r.SettingsOf(family); s == nil || len(s.Labels) != 1 || len(r.AllSettings()) != 1 {
			t.Fatalf("db has the settings %+v, of %d", s, len(r.AllSettings()))
		}
		must(r.Delete(r.ctx, &metav1.BackupSelector{Id: id}, ""))(t)
		r.must(r.forgetSettings(r.ctx))
		if s := r.SettingsOf(family); s != nil {
			t.Errorf("db still has the settings %+v", s)
		}
	})
}

// Only a request to end a schedule ends it (invariant 15).
func TestUnselectedVolumeKeepsItsSchedule(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		gold := hourlyDefault("!plain", "10")
		must(r.SetDefault(r.ctx, gold))(t)
		r.awaitKeep("db", "10")
		r.awaitKeep("log", "10")
		end := func(volume string) error {
			_, _, err := r.SetSchedule(r.ctx, &snapshots.ScheduleRequest{Volumes: []string{volume}}, false)
			return err
		}
		r.refused(end("db"), apierr.Precondition, "exempt it")

		r.label("db", "plain")
		r.failover()
		result := must(r.SetDefault(r.ctx, &DefaultRequest{Selector: gold.Selector}))(t)
		want := []string{"These volumes are no longer backed up to repository " + repo + ": log", "These volumes have no schedule any more: log"}
		if !slices.Equal(result.Notes, want) || r.keepOf("log") != "" {
			t.Errorf("log has the rules %q after %q", r.keepOf("log"), result.Notes)
		}
		for range 2 {
			n := len(r.ids("db", false))
			r.pass(time.Hour)
			r.await("another backup", func() bool { return len(r.ids("db", false)) > n })
		}

		// The schedule has not become the volume's own.
		must(r.SetDefault(r.ctx, hourlyDefault("plain,!other", "20")))(t)
		r.awaitKeep("db", "20")
		r.label("db", "other")
		r.must(end("db"))
		r.awaitKeep("db", "")
	})
}

// The removal of a default schedule ends more schedules than one transaction holds.
func TestRemovalEndsAllSchedules(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for n := range changesMax {
			r.volume(fmt.Sprint("v", n))
		}
		q := hourlyDefault("", "1")
		q.Repository = ""
		must(r.SetDefault(r.ctx, q))(t)
		r.await("all first snapshots", func() bool {
			return !slices.ContainsFunc(r.cat.Snapshots.Schedules.List(), func(c snapshots.ScheduleInfo) bool { return c.LastUnixMs == 0 })
		})
		must(r.SetDefault(r.ctx, &DefaultRequest{}))(t)
		r.failover()
		if left := r.cat.Snapshots.Schedules.List(); len(left)+len(r.Defaults()) > 0 {
			t.Errorf("%d schedules and %d default schedules are left", len(left), len(r.Defaults()))
		}
	})
}

// A default schedule leaves a new volume alone until a scheduled time at which it is an hour old. That raises no alarm.
func TestNewVolumeWaitsForItsTime(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "10")))(t)
		r.await("an immediate backup of an existing volume", func() bool { return len(r.ids("db", false)) == 1 })

		// The volume is created just after one of its scheduled times, so it waits longest.
		r.pass(15 * time.Minute)
		created := time.UnixMilli(r.volume("copy").CreatedUnixMs)
		r.awaitKeep("copy", "10")
		due := r.cat.Snapshots.Schedules.List()[0].Due
		if wait := due.Sub(created); wait < 90*time.Minute || wait > 2*time.Hour {
			t.Fatalf("the first snapshot is due after %v", wait)
		}
		must(r.SetDefault(r.ctx, hourlyDefault("", "10")))(t) // a script that runs again
		r.failover()
		for due.Sub(r.now()) > 6*time.Minute {
			r.served()
			r.settle()
			if h := r.observe(5 * time.Minute); h.count() > 0 || len(r.snapshots("copy")) > 0 {
				t.Fatalf("after %v: %d snapshots, and the problems %+v", r.now().Sub(created), len(r.snapshots("copy")), h)
			}
		}
		r.pass(6 * time.Minute)
		r.await("the first backup", func() bool { return len(r.ids("copy", false)) == 1 })
	})
}

// A clock that was ahead when a volume was created does not postpone its first backup.
func TestVolumeFromTheFutureDoesNotWait(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "10")))(t)
		r.volume("new")
		r.pass(-365 * 24 * time.Hour)
		r.await("a backup", func() bool { return len(r.ids("new", false)) == 1 })
	})
}

// A volume's own schedule takes over the backups of its default schedule, however soon after the creation it is set.
func TestOwnScheduleInheritsFromTheDefault(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("!plain", "10")))(t)
		for _, pause := range []time.Duration{0, 8 * time.Second} {
			for label, want := range map[string]string{"other": "10", "plain": ""} {
				name := fmt.Sprint(label, "-", pause.Seconds())
				spec := catalog.VolumeSpec{Name: name, Geometry: placement.Geometry{Size: 1 << 30}, Labels: map[string]string{label: ""}}
				id := must(r.cat.Volumes.Create(r.ctx, spec))(t).ID
				time.Sleep(pause)
				must(r.schedule(&snapshots.ScheduleRequest{Volumes: []string{name}, Every: time.Minute, Keep: "1"}, false))(t)
				r.mu.RLock()
				got := r.cat.Snapshots.Schedules.Of(id).Spec().KeepBackups
				r.mu.RUnlock()
				if got != want {
					t.Errorf("%s keeps the backups %q, want %q", name, got, want)
				}
			}
		}
	})
}
