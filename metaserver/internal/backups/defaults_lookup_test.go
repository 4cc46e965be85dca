package backups

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/labels"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

func (r *rig) wantKeep(volume, keep string) {
	r.t.Helper()
	if got := r.keepOf(volume); got != keep {
		r.t.Fatalf("%s has the rules %q, want %q", volume, got, keep)
	}
}

func (r *rig) storedOf(volume string) *snapshots.Schedule {
	id := r.named(volume).ID
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.stored(id)
}

// backUpHourly waits until a volume with an hourly schedule has n backups.
func (r *rig) backUpHourly(volume string, n int) {
	r.t.Helper()
	for i := 1; i <= n; i++ {
		if i > 1 {
			r.pass(time.Hour)
		}
		r.await("a backup", func() bool { return len(r.ids(volume, false)) >= i })
	}
}

// Each command has its whole effect when it returns, also on a volume that has had no snapshot yet.
func TestScheduleNeedsNoTime(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("!plain", "10")))(t)
		must(r.SetDefault(r.ctx, hourlyDefault("!plain,gold", "20")))(t)
		for _, pause := range []time.Duration{0, 8 * time.Second} {
			name := fmt.Sprint("new-", pause.Seconds())
			want := func(keep string) {
				t.Helper()
				r.wantKeep(name, keep)
				time.Sleep(pause)
				r.wantKeep(name, keep)
			}
			r.volume(name)
			want("10")
			if c := r.storedOf(name); c != nil {
				t.Fatalf("%s has the record %+v before its first snapshot", name, c)
			}
			r.label(name, "plain")
			want("10") // no default schedule selects it any more
			r.failover()
			want("10")
			must(r.cat.Volumes.Label(r.ctx, name, map[string]string{"gold": ""}, []string{"plain"}))(t)
			want("20")
			must(r.cat.Volumes.Label(r.ctx, name, map[string]string{labels.DefaultSchedule: labels.Off}, nil))(t)
			want("")
			must(r.cat.Volumes.Label(r.ctx, name, nil, []string{labels.DefaultSchedule, "gold"}))(t)
			want("10")
		}
	})
}

// A volume follows its default schedule as soon as that would delete nothing.
func TestObstacleEnds(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "10")))(t)
		r.backUpHourly("db", 3)
		r.settle()
		short := hourlyDefault("short", "2")
		short.Repository = ""
		must(r.SetDefault(r.ctx, short))(t)
		r.label("db", "short")
		for _, s := range r.snapshots("db")[:2] {
			r.wantKeep("db", "10")
			must(r.cat.Snapshots.Delete(r.ctx, []string{"db"}, s.Name))(t)
		}
		r.await("the deletions", func() bool { return len(r.snapshots("db")) == 1 })
		r.wantKeep("db", "2")
		if blocked := r.Coverage().Blocked; len(blocked) > 0 {
			t.Errorf("blocked: %v", blocked)
		}
	})
}

// Rules that had nothing to delete when they were looked up are checked again before they are stored.
func TestRulesAreCheckedWhenStored(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "1")))(t)
		r.volume("new")
		r.wantKeep("new", "1")
		for _, age := range []time.Duration{3 * time.Hour, 2 * time.Hour, time.Hour} {
			r.plant(ownCluster, r.now().Add(-age), "new")
		}
		found := r.ids("new", true)
		for range 3 {
			r.pass(time.Hour)
			time.Sleep(2 * scheduleTick)
			r.must(r.retain(r.ctx))
			r.wantList("new", false, found...)
		}
		if blocked := r.Coverage().Blocked; len(found) != 3 || !slices.Equal(blocked, []string{"new"}) {
			t.Errorf("found %v; blocked: %v", found, blocked)
		}
	})
}

// scheduleTick is the interval at which package snapshots looks for due schedules.
const scheduleTick = time.Second

// Release 0.6.0 has stored a copy for each volume, and may have ended its term before it had brought them up to date.
func TestCopiesOfOldRelease(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		cases := []struct{ volume, label, value, keep string }{
			{"same", "same", "", "10"},
			{"pending", "long", "", "20"},
			{"blocked", "short", "", "10"},
			{"unselected", "other", "", "10"},
			{"exempt", labels.DefaultSchedule, labels.Off, ""},
		}
		for i, c := range cases {
			r.volume(c.volume)
			must(r.cat.Volumes.Label(r.ctx, c.volume, map[string]string{c.label: c.value}, nil))(t)
			for _, age := range []time.Duration{3 * time.Hour, 2 * time.Hour, time.Hour} {
				r.plant(ownCluster, r.now().Add(time.Duration(i)*time.Second-age), c.volume) // the time is the id
			}
		}
		r.ids("", true)
		r.must(r.update(r.ctx, func(x *metastore.Tx) error {
			for n, d := range [][2]string{{"same", "10"}, {"long", "20"}, {"short", "1"}} {
				x.Put(defaultTable, fmt.Sprintf("%016x", n), json.RawMessage(fmt.Sprintf(
					`{"labels":%q,"every_seconds":3600,"keep":%q,"repository":"offsite","keep_backups":%[2]q,"number":%d}`, d[0], d[1], n)))
			}
			for _, c := range cases {
				id := uint64(must(r.cat.Volumes.Named(c.volume))(t).ID)
				x.Put("schedule", fmt.Sprintf("%016x", 1<<63|id), json.RawMessage(fmt.Sprintf(
					`{"id":%d,"volumes":[%d],"every":3600000000000,"keep":[10,0,0,0,0],"last_unix_ms":%d,`+
						`"backup":{"repository":"offsite","keep":[10,0,0,0,0],"since_unix_ms":1}}`, 1<<63|id, id, r.now().Add(-time.Hour).UnixMilli())))
			}
			return nil
		}))
		restore := r.saveMetadata()
		for _, open := range []func(){r.failover, restore} {
			open()
			r.ids("", true)
			for _, c := range cases {
				r.wantKeep(c.volume, c.keep)
			}
			r.pass(time.Hour)
			for _, c := range cases {
				if c.keep != "" {
					r.await("a snapshot of "+c.volume, func() bool { return len(r.snapshots(c.volume)) > 0 })
					if stored := r.storedOf(c.volume); stored.Keep.String() != c.keep || !stored.Follows() {
						t.Errorf("%s has the record %+v", c.volume, stored)
					}
				}
			}
			r.pass(successorAge)
			r.must(r.retain(r.ctx))
			for _, c := range cases {
				if n := len(r.ids(c.volume, false)); n < 3 || c.keep == "" && len(r.snapshots(c.volume)) > 0 {
					t.Errorf("%s has %d backups and %d snapshots", c.volume, n, len(r.snapshots(c.volume)))
				}
			}
			if blocked := r.Coverage().Blocked; !slices.Equal(blocked, []string{"blocked"}) {
				t.Errorf("blocked: %v", blocked)
			}
		}
	})
}

// The selectors are matched once for each volume, and not again in an idle second.
func TestIdleSecondsMatchNoSelector(t *testing.T) {
	t.Parallel()
	for _, size := range []struct{ volumes, defaults int }{{3, 1}, {30, 10}, {300, defaultsMax}} {
		t.Run(fmt.Sprint(size.volumes), func(t *testing.T) {
			simnet.Test(t, func(t *testing.T) {
				r := newRig(t)
				for n := range size.defaults {
					must(r.SetDefault(r.ctx, hourlyDefault(fmt.Sprint("tier=", n), "1")))(t)
				}
				for n := range size.volumes - 2 {
					r.volume(fmt.Sprint("v", n))
				}
				r.label("db", "other")
				must(r.cat.Volumes.Label(r.ctx, "v0", map[string]string{"tier": "0"}, nil))(t)
				misses := func(after time.Duration) int {
					time.Sleep(after)
					r.Coverage()
					r.ListDefaults()
					r.defaults.choices.Lock()
					defer r.defaults.choices.Unlock()
					return r.defaults.choices.misses
				}
				r.failover()
				first := misses(2 * scheduleTick)
				if later := misses(10 * scheduleTick); first != size.volumes || later != first {
					t.Errorf("%d volumes were looked up %d times at first, and %d times more in 10 s", size.volumes, first, later-first)
				}
			})
		})
	}
}

// The list for one volume has the same default schedules as the whole list, and looks up no other volume.
func TestDefaultsOfOneVolume(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		for _, selector := range []string{"tier=0", "tier=1"} {
			must(r.SetDefault(r.ctx, hourlyDefault(selector, "1")))(t)
		}
		for n := range 4 {
			r.volume(fmt.Sprint("v", n))
			must(r.cat.Volumes.Label(r.ctx, fmt.Sprint("v", n), map[string]string{"tier": fmt.Sprint(n % 2)}, nil))(t)
		}
		id := r.named("v3").ID
		got := r.ListDefaults(id)
		if len(got) != 2 || len(got[0].Names) != 0 || !slices.Equal(got[1].Names, []string{"v3"}) {
			t.Errorf("the default schedules for v3: %+v", got)
		}
		if own := r.cat.Snapshots.Schedules.ListOf(id); len(own) != 1 || !own[0].Follows() || !slices.Equal(own[0].Names, []string{"v3"}) {
			t.Errorf("the schedule of v3: %+v", own)
		}
	})
}

// Each status observes all schedules, and with a default schedule there is one for each volume.
func TestCostOfHealthySchedules(t *testing.T) {
	const volumes, allocationsEach = 100, 14
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		must(r.SetDefault(r.ctx, hourlyDefault("", "1")))(t)
		r.await("the first backups", func() bool { return len(r.ids("db", false)) > 0 && len(r.ids("log", false)) > 0 })
		observe := func() float64 {
			return testing.AllocsPerRun(10, func() {
				if h, c := r.Health(), r.Coverage(); h.count()+len(c.Uncovered)+len(c.Blocked) > 0 {
					t.Fatalf("%+v, %+v", h, c)
				}
			})
		}
		before := observe()
		for n := range volumes {
			r.volume(fmt.Sprint("v", n))
		}
		if each := (observe() - before) / volumes; each > allocationsEach {
			t.Errorf("%.1f allocations for each volume", each)
		}
	})
}
