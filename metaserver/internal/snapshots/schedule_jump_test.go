package snapshots

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// pass lets the cluster run until its clock shows a time, or sets the clock back to it.
func (r *rig) pass(clock time.Duration) {
	uptime := &r.o.Store.Uptime
	uptime.AtLeast(uptime.Now() + clock - time.Duration(r.ahead.Load()))
	var b metastore.Batch
	b.Put("uptime", "cluster", map[string]time.Duration{"uptime": uptime.Now()})
	r.must(r.o.Store.Commit(r.t.Context(), &b))
	r.ahead.Store(int64(clock))
}

// at passes to a time, lets the schedules run, and checks the names of the snapshots of volume a, without their common start.
func (r *rig) at(clock time.Duration, want string) {
	r.t.Helper()
	r.pass(clock)
	time.Sleep(3 * scheduleEvery)
	all, err := r.List("a")
	r.must(err)
	var got []string
	for _, s := range all[0].Records {
		if s.State == Ready {
			got = append(got, strings.TrimPrefix(s.Name, "auto-20261201-"))
		}
	}
	if strings.Join(got, " ") != want {
		r.t.Fatalf("at %v: %v, want %s", clock, got, want)
	}
}

func TestScheduleAfterClockWentBack(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.schedule(time.Hour, "24", "a"))
		r.at(0, "000000")
		r.at(time.Hour, "000000 010000")
		r.at(time.Hour-time.Second, "000000 010000") // a step by NTP
		r.at(time.Hour, "000000 010000")
		r.term()
		r.at(2*time.Hour, "000000 010000 020000")
		if jumps := r.Schedules.List()[0].Jumps; len(jumps) > 0 {
			t.Errorf("jumps after a small step and a failover: %v", jumps)
		}
		r.at(30*time.Minute, "000000 010000 020000 003000")
		r.at(time.Hour, "000000 010000 020000 003000 010000-2")

		_, err := r.Delete(t.Context(), []string{"a"}, "auto-20261201-010000-2")
		r.must(err)
		if got := time.UnixMilli(r.Schedules.List()[0].NewestUnixMs).UTC(); got.Format(time.TimeOnly) != "00:30:00" {
			t.Errorf("the schedule reports a snapshot at %v", got)
		}
	})
}

// A term has ended between the snapshot and the schedule's record.
func TestHalfServedSchedule(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.schedule(time.Hour, "24", "a"))
		r.at(0, "000000")
		before := r.Schedules.List()[0].Schedule
		r.at(time.Hour, "000000 010000")
		r.must(r.update(t.Context(), func(x *metastore.Tx) error {
			r.Schedules.put(x, before)
			return nil
		}))
		r.term()
		r.at(time.Hour+time.Minute, "000000 010000")
		r.at(2*time.Hour, "000000 010000 020000")
	})
}

func TestJumpDeletesNoSnapshotEarly(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.schedule(time.Hour, "2", "a"))
		r.at(0, "000000")
		r.at(time.Hour, "000000 010000")
		r.stop()
		r.ahead.Store(int64(10*time.Hour - time.Minute))
		r.term()
		r.at(10*time.Hour-time.Minute, "000000 010000 095900")
		r.term()
		r.at(10*time.Hour, "000000 010000 095900 100000")
		r.at(11*time.Hour, "010000 095900 100000 110000")
		r.at(12*time.Hour, "110000 120000")
	})
}

// The clock steps by less than an interval, and a failover follows before the next snapshot.
func TestSmallJumpDeletesNoSnapshotEarly(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.schedule(time.Hour, "2", "a"))
		r.at(0, "000000")
		r.at(time.Hour, "000000 010000")
		r.ahead.Add(int64(40 * time.Minute))
		r.term()
		r.at(2*time.Hour, "000000 010000 020000")
	})
}

// Neither a reboot nor a record without an uptime, as release 0.6.0 stores it, counts as a jump.
func TestRebootIsNoJump(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.schedule(time.Hour, "2", "a"))
		r.at(0, "000000")
		r.at(time.Hour, "000000 010000")
		r.stop()
		r.ahead.Add(int64(10 * time.Minute))
		r.term()
		r.at(2*time.Hour, "010000 020000")

		old := *r.Schedules.List()[0].Schedule
		old.Uptime = 0
		r.must(r.update(t.Context(), func(x *metastore.Tx) error {
			r.Schedules.put(x, &old)
			return nil
		}))
		r.stop()
		r.ahead.Add(int64(50 * time.Minute))
		r.term()
		r.at(3*time.Hour, "020000 030000")
	})
}

// A clock jumps by hours to years, and is corrected three hours later. Each rule reaches at least as far back as with a right clock.
func TestJumpShortensNoRule(t *testing.T) {
	start := time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)
	const jumpAt, wrongFor = 100*24 + 7, 3
	type snapshot struct {
		hour  int
		taken time.Time
	}
	for _, rules := range []string{"3", "3h", "3d", "3w", "3mo"} {
		for _, by := range []time.Duration{-9000 * time.Hour, -900 * time.Hour, -30 * time.Hour, -3 * time.Hour, 3 * time.Hour, 30 * time.Hour, 9000 * time.Hour} {
			keep, err := parseRetention(rules)
			if err != nil {
				t.Fatal(err)
			}
			right, wrong := &Schedule{Every: time.Hour}, &Schedule{Every: time.Hour}
			kept := map[*Schedule][]snapshot{}
			extra := 2
			if rules == "3" && by.Abs() <= wrongFor*time.Hour { // both passes of the repeated hours are uncounted
				extra = 4
			}
			for hour := range 2 * jumpAt {
				for _, c := range []*Schedule{right, wrong} {
					now := start.Add(time.Duration(hour) * time.Hour)
					if c == wrong && hour >= jumpAt && hour < jumpAt+wrongFor {
						now = now.Add(by)
					}
					if uptime := time.Duration(hour) * time.Hour; c.jumped(now, uptime) {
						c.Jumps = append(c.Jumps, jump{c.LastUnixMs, now.UnixMilli(), c.Every})
					}
					c.LastUnixMs, c.Uptime = now.UnixMilli(), time.Duration(hour)*time.Hour
					kept[c] = append(kept[c], snapshot{hour, now})
					var times []time.Time
					for _, s := range kept[c] {
						times = append(times, s.taken)
					}
					stay := keep.retained(times, c.uncounted)
					all := slices.Clone(kept[c])
					kept[c] = slices.DeleteFunc(kept[c], func(s snapshot) bool { return !stay[slices.Index(all, s)] })
				}
				if kept[wrong][0].hour > kept[right][0].hour || len(kept[wrong]) > 3+extra*len(wrong.Jumps) {
					t.Fatalf("rule %s, jump by %v, hour %d: %v, but with a right clock %v", rules, by, hour, kept[wrong], kept[right])
				}
			}
			if len(right.Jumps) != 0 || len(wrong.Jumps) != 2 {
				t.Errorf("jumps %v and %v", right.Jumps, wrong.Jumps)
			}
		}
	}
}

// The clock is months behind for one snapshot, which must not replace the one that was really taken in that month.
func TestRepeatedPeriodKeepsItsSnapshot(t *testing.T) {
	var times []time.Time
	for month := time.January; month <= time.June; month++ {
		times = append(times, time.Date(2026, month, 20, 0, 0, 0, 0, time.UTC))
	}
	june, wrong := times[5], times[2].Add(time.Hour)
	times = append(times, wrong, june.Add(time.Hour))
	c := &Schedule{Every: time.Hour}
	c.Jumps = []jump{{june.UnixMilli(), wrong.UnixMilli(), c.Every}, {wrong.UnixMilli(), times[7].UnixMilli(), c.Every}}
	keep, err := parseRetention("6mo")
	if err != nil {
		t.Fatal(err)
	}
	if stay := keep.retained(times, c.uncounted); slices.Contains(stay, false) {
		t.Errorf("kept: %v", stay)
	}
}

// afterOutage returns a rig in which an hourly schedule of volume a keeps two snapshots more than its rule says.
func afterOutage(t *testing.T) *rig {
	r := newRig(t)
	r.must(r.schedule(time.Hour, "3", "a"))
	r.at(0, "000000")
	r.at(time.Hour, "000000 010000")
	r.stop()
	r.ahead.Store(int64(10 * time.Hour))
	r.term()
	r.at(10*time.Hour, "000000 010000 100000")
	r.at(11*time.Hour, "000000 010000 100000 110000")
	return r
}

func TestGroupGrowsAfterOutage(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := afterOutage(t)
		r.at(12*time.Hour, "000000 010000 100000 110000 120000")
		r.must(r.schedule(time.Hour, "3", "b", "a"))
		r.at(12*time.Hour, "010000 100000 110000 120000 120000-2")
	})
}

func TestLongerIntervalAfterOutage(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := afterOutage(t)
		r.at(12*time.Hour, "000000 010000 100000 110000 120000")
		_, err := r.Schedules.Set(t.Context(), &ScheduleRequest{Volumes: []string{"a"}, Every: day, Keep: "1", Delete: true})
		r.must(err)
		r.at(day, "auto-20261202-000000")
	})
}

// Earlier outages were longer than the step of a clock that is then corrected.
func TestCorrectionKeepsItsJump(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.must(r.schedule(time.Hour, "24", "a"))
		r.at(0, "000000")
		for _, clock := range []time.Duration{7 * day, 14 * day, 21 * day, 24 * day, 21*day + time.Hour} {
			r.stop()
			r.ahead.Store(int64(clock))
			r.term()
			time.Sleep(3 * scheduleEvery)
		}
		ahead := time.Date(2026, 12, 25, 0, 0, 0, 0, time.UTC)
		if c := r.Schedules.List()[0]; !c.uncounted(2, ahead) || len(c.Jumps) != jumpsMax {
			t.Errorf("jumps: %v", c.Jumps)
		}
	})
}
