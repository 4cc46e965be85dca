package snapshots

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A jump of the clock starts new periods although no time has passed, and each would displace the oldest one of its rule.
// So the period into which the clock jumps, and the next one, are kept without being counted. When a period counts again, a
// whole one has really passed.
//
// Only the cluster's uptime proves that time has passed. An outage of the cluster therefore counts as a jump.

// jumpsMax bounds the jumps of a schedule. Each adds at most 12 snapshots, which fit between retainedMax and perVolumeMax.
const jumpsMax = 4

// unprovenMax is the most time between two snapshots that the uptime may lack without a jump. Reboots and failovers take less.
const unprovenMax = 15 * time.Minute

// jump has the times of two successive snapshots between which the clock has jumped.
type jump struct {
	FromUnixMs int64 `json:"from_unix_ms"`
	ToUnixMs   int64 `json:"to_unix_ms"`
	// Every is the schedule's interval at the time.
	Every time.Duration `json:"every"`
}

func (j jump) size() int64 { return max(j.ToUnixMs-j.FromUnixMs, j.FromUnixMs-j.ToUnixMs) }

// jumped reports whether the clock has jumped between the last snapshot and one taken at t, with that uptime.
func (c *Schedule) jumped(t time.Time, uptime time.Duration) bool {
	unproven := t.Add(c.Uptime - uptime).Sub(time.UnixMilli(c.LastUnixMs))
	return c.LastUnixMs != 0 && (c.wentBack(t) || unproven > min(unprovenMax, 2*c.Every))
}

// noteJump stores a jump before the snapshot taken at t, if there was one. It must precede the deletions for that snapshot.
func (cs *Schedules) noteJump(ctx context.Context, c *Schedule, t time.Time, uptime time.Duration) error {
	j := jump{c.LastUnixMs, t.UnixMilli(), c.Every}
	if !c.jumped(t, uptime) || slices.Contains(c.Jumps, j) {
		return nil
	}
	return cs.s.update(ctx, func(x *metastore.Tx) error {
		if c := cs.mu.all[c.ID]; c != nil {
			next := *c
			next.Jumps = withJump(c.Jumps, j)
			cs.put(x, &next)
		}
		return nil
	})
}

// withJump returns jumps with j at the end. At the limit, the shortest one makes room, but not the previous one, which j may correct.
func withJump(jumps []jump, j jump) []jump {
	out := slices.Clone(jumps)
	if len(out) >= jumpsMax {
		shortest := slices.MinFunc(out[:len(out)-1], func(a, b jump) int { return cmp.Compare(a.size(), b.size()) })
		out = slices.DeleteFunc(out, func(o jump) bool { return o == shortest })
	}
	return append(out, j)
}

// jumpsOf returns the jumps for a new schedule of volumes, so that another group does not lose what their schedules keep.
// The caller holds the turn.
func (cs *Schedules) jumpsOf(volumes []layout.VolumeID) []jump {
	for _, id := range volumes {
		if old := cs.Of(id); old != nil && len(old.Jumps) > 0 {
			return old.Jumps
		}
	}
	return nil
}

// uncounted reports whether a rule keeps the period of t without counting it. unit is an index of retentionUnits.
func (c *Schedule) uncounted(unit int, t time.Time) bool {
	period := func(t time.Time) int64 { return periodsOf(0, t.In(c.location()))[unit] }
	return slices.ContainsFunc(c.Jumps, func(j jump) bool {
		to := time.UnixMilli(j.ToUnixMs)
		after := c.After
		if j.Every < c.Every { // two of the new intervals would cover many snapshots
			after = func(t time.Time) time.Time { return t.Add(j.Every) }
		}
		if unit == 0 {
			return !t.Before(to) && t.Before(after(after(to)))
		}
		first := period(to)
		return first != period(time.UnixMilli(j.FromUnixMs)) && first <= period(t) && period(t) <= max(first+1, period(after(to)))
	})
}
