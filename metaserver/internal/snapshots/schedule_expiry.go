package snapshots

import (
	"iter"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// namedMax is the maximum number of items listed in an error message.
const namedMax = 20

// unkept returns the scheduled snapshots among records that the rules no longer keep after further snapshots at the
// times in later.
func (c *Schedule) unkept(records []*Record, later ...time.Time) (out []*Record) {
	own := slices.DeleteFunc(slices.Clone(records), func(r *Record) bool { return !r.Scheduled })
	var times []time.Time
	for _, r := range own {
		times = append(times, time.UnixMilli(r.CreatedUnixMs).In(c.location()))
	}
	for _, t := range later {
		times = append(times, t.In(c.location()))
	}
	for i, stays := range c.Keep.retained(times, c.uncounted)[:len(own)] {
		if !stays {
			out = append(out, own[i])
		}
	}
	return out
}

// expired returns the snapshots that the rules of a schedule do not keep and that are neither in use nor from before a recent
// restore; c may be nil. The caller holds the turn.
func (cs *Schedules) expired(c *Schedule) (out []*Record) {
	if c == nil || !cs.MayDelete(c) || cs.Paused(c) != "" {
		return nil
	}
	for _, id := range c.Volumes {
		v := cs.s.o.Volumes.Get(id)
		if v == nil || v.Reconciling {
			continue
		}
		for _, r := range c.unkept(slices.DeleteFunc(slices.Clone(cs.s.of(id)), func(r *Record) bool { return r.State != Ready })) {
			if r.Cut >= v.KeepBelow && !cs.s.inUse(r) {
				out = append(out, r)
			}
		}
	}
	return out
}

// expiry is what a new schedule does to the existing snapshots.
type expiry struct {
	// all has the names of those that it will delete, either with its next snapshot, or later because its rules do not reach
	// as far back as the current ones. lost is the subset that the volume's current schedule would not delete with its own
	// next snapshot.
	all, lost []string
	// spared would be lost, but for ScheduleRequest.SpareFollowers.
	spared []*Record
}

// expiring returns the expiry of a new schedule. of returns the current one of a volume. The caller holds the turn or the lock.
func (cs *Schedules) expiring(c *Schedule, of func(layout.VolumeID) *Schedule, spareFollowers bool) (e expiry) {
	for _, id := range c.Volumes {
		old := of(id)
		records := slices.DeleteFunc(slices.Clone(cs.s.of(id)), func(r *Record) bool { return r.State != Ready && r.State != Cutting })
		for r, isLost := range c.expiring(old, records, cs.s.o.Now()) {
			if isLost && spareFollowers && old.Follows() && r.State == Ready {
				e.spared = append(e.spared, r)
				continue
			}
			name := cs.s.o.Volumes.Get(id).Name + "@" + r.Name
			e.all = append(e.all, name)
			if isLost {
				e.lost = append(e.lost, name)
			}
		}
	}
	return e
}

// expiring is Schedules.expiring for the records of one volume, whose current schedule old may be nil. It yields the
// records that c will delete, and whether each is lost.
func (c *Schedule) expiring(old *Schedule, records []*Record, now time.Time) iter.Seq2[*Record, bool] {
	reach := c.Keep.span(c.Every)
	next := c.unkept(records, c.Next(now))
	shorter := true
	var anyway []*Record
	if old != nil {
		anyway = old.unkept(records, old.Next(now))
		shorter = reach < old.Keep.span(old.Every)
	}
	return func(yield func(*Record, bool) bool) {
		for _, r := range records {
			beyond := shorter && r.Scheduled && now.Sub(time.UnixMilli(r.CreatedUnixMs)) > reach
			if (beyond || slices.Contains(next, r)) && !yield(r, !slices.Contains(anyway, r)) {
				return
			}
		}
	}
}

// lossError returns the error for a schedule that would delete snapshots.
func lossError(lost []string) error {
	return apierr.New(apierr.Precondition, "the new schedule would delete snapshots that are currently kept (%d): %s. A volume has one schedule, whose rules apply "+
		"to all its scheduled snapshots. Nothing was changed: %s, or %s", len(lost), format.Few(lost, namedMax),
		action.KeepSnapshots.Say("specify --keep rules that keep them"), action.DeleteSnapshots.Say("add --delete-snapshots"))
}
