package fills

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// silentAfter is how long a worker keeps its passes without a report.
	silentAfter = 8 * time.Second
	// stallAfter is how long trouble lasts before it is shown, and handOverAfter before another worker gets the pass.
	stallAfter    = 10 * time.Second
	handOverAfter = 30 * time.Second
	// repeatAfter is the pause before unreadable blocks are tried again.
	repeatAfter = time.Minute
	// storeEvery is the interval at which progress is stored.
	storeEvery = 5 * time.Second
	// The time that is left follows from the speed of the last one to two rateWindows, once rateLeast has passed.
	rateWindow, rateLeast = 30 * time.Second, 2 * time.Second
	// textMax bounds a text of a worker, in bytes, and rangesMax its list of unreadable ranges.
	textMax, rangesMax = 1000, 64
	// changesMax bounds the records of one transaction.
	changesMax = 64
)

// fill is one round of a fill in this term. The Manager's lock guards it.
type fill struct {
	number, round uint64
	pass          pass
	// done and total are from the last report of any pass that knew them, and older and newer are earlier values of done.
	done, total  uint64
	older, newer sample
	// ended is the last report of a pass that has reached the end, or nil.
	ended *metav1.FillProgress
	// trouble is the last report if it has trouble, and troubled is since when reports have had some, or have been missing.
	trouble  *metav1.FillProgress
	troubled time.Time
	// stored is when the progress was last stored.
	stored time.Time
}

// pass is the walk of one worker's process through a volume. The zero pass means none.
type pass struct {
	id, from uint64
	worker   string
	run      uint64
	began    time.Time
	// last is its last report, or nil. endedAt is when it reached the end.
	last    *metav1.FillProgress
	endedAt time.Time
}

type sample struct {
	done uint64
	at   time.Time
}

// take stores a report of the pass, and reports whether it should be acted on at once.
func (f *fill) take(p *metav1.FillProgress, now time.Time) (urgent bool) {
	last := f.pass.last
	f.pass.last = p
	if p.GetTotal() != 0 {
		f.done, f.total = min(p.GetDone(), p.GetTotal()), p.GetTotal()
		switch current := (sample{f.done, now}); {
		case f.newer.at.IsZero() || f.done < f.newer.done:
			f.older, f.newer = current, current
		case now.Sub(f.newer.at) >= rateWindow:
			f.older, f.newer = f.newer, current
		}
	}

	// A pass that has only begun says nothing about the trouble of the one before it.
	switch {
	case p.GetTrouble() != "":
		f.trouble, f.troubled = p, cmp.Or(f.troubled, now)
	case f.trouble == nil || last.GetTrouble() != "" || p.GetEnded() || p.GetComplete() > f.pass.from || now.Sub(f.pass.began) > 2*stallAfter:
		f.trouble, f.troubled = nil, time.Time{}
	}
	if p.GetEnded() {
		f.ended, f.pass.endedAt = p, cmp.Or(f.pass.endedAt, now)
	}
	return p.GetEnded() != last.GetEnded() || p.GetChanged() != last.GetChanged() || len(p.GetFingerprint()) != len(last.GetFingerprint())
}

// assignLocked keeps a fill's pass, or starts another one.
func (m *Manager) assignLocked(f *fill, s *source, workers []jobs.Listener, now time.Time) {
	old := f.pass
	if s.spec == nil || !undisturbed(s.v) {
		f.pass = pass{}
		return
	}
	able := slices.DeleteFunc(slices.Clone(workers), func(w jobs.Listener) bool {
		return !w.Up || now.Sub(m.mu.reporters[w.Name].heard) > silentAfter
	})
	owner := slices.IndexFunc(able, func(w jobs.Listener) bool { return w.Name == old.worker && m.mu.reporters[w.Name].run == old.run })
	failing := f.trouble != nil && now.Sub(f.troubled) >= handOverAfter && now.Sub(old.began) >= handOverAfter

	var next jobs.Listener
	switch {
	case len(able) == 0:
		f.pass = pass{}
		f.troubled = cmp.Or(f.troubled, now)
		return
	case owner < 0:
		next = m.leastBusyLocked(able)
	case failing && len(able) > 1: // a directory may be mounted, or a SAN be reachable, on some machines only
		next = able[(owner+1)%len(able)]
	case old.last.GetEnded() && old.last.GetUnreadableBytes() > 0 && now.Sub(old.endedAt) >= repeatAfter:
		next = able[owner]
	default:
		return
	}
	m.mu.lastPass++
	f.pass = pass{id: m.mu.lastPass, from: uint64(s.v.Clone.Origin.Fill.Done), worker: next.Name, run: m.mu.reporters[next.Name].run, began: now}
}

// leastBusyLocked returns the worker with the fewest passes. One on a witness is the last choice.
func (m *Manager) leastBusyLocked(workers []jobs.Listener) jobs.Listener {
	passes := map[string]int{}
	for _, f := range m.mu.fills {
		passes[f.pass.worker]++
	}
	load := func(w jobs.Listener) int {
		if w.OnWitness {
			return math.MaxInt
		}
		return passes[w.Name]
	}
	return slices.MinFunc(workers, func(a, b jobs.Listener) int { return cmp.Compare(load(a), load(b)) })
}

// undisturbed reports whether a volume has a fill, and is neither being reconciled nor in another operation.
func undisturbed(v *catalog.VolumeRecord) bool {
	return v != nil && v.Clone.Filling() && v.Clone.Work.Kind == "" && v.Restore.Pending == "" && !v.Deleting
}

// change is a report that has to be stored.
type change struct {
	volume        layout.VolumeID
	number, round uint64
	report        *metav1.FillProgress
}

// change returns the last report, and whether it is time to store it.
func (f *fill) change(v *catalog.VolumeRecord, now time.Time) (c change, due bool) {
	p, o := f.pass.last, &v.Clone.Origin
	if p == nil || o.Fill.Stopped != "" {
		return c, false
	}
	fingerprinted := o.Fill.LUN != nil && o.Fill.LUN.Fingerprint == nil && len(p.GetFingerprint()) > 0
	advanced := int64(p.GetComplete()) > o.Fill.Done && (p.GetEnded() || now.Sub(f.stored) >= storeEvery)
	if due = p.GetChanged() != "" || fingerprinted || advanced || finished(o, p); due {
		f.stored = now
	}
	return change{v.ID, f.number, f.round, p}, due
}

// finished reports whether a report allows the end of a fill.
func finished(o *snapshots.Origin, p *metav1.FillProgress) bool {
	whole := p.GetComplete() >= uint64(o.Size) && p.GetUnreadableBytes() == 0
	return p.GetEnded() && p.GetChanged() == "" && (whole || o.Fill.ZeroLost && p.GetTrouble() == "")
}

// store applies reports to the records.
func (m *Manager) store(ctx context.Context, changes []change) error {
	for len(changes) > 0 {
		err := m.w.Update(ctx, func(x *metastore.Tx) error {
			for ; len(changes) > 0 && x.Len() < changesMax && x.Bytes() < metastore.BytesMax/2; changes = changes[1:] {
				m.apply(x, changes[0])
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// apply adds one report to x, unless its round is over.
func (m *Manager) apply(x *metastore.Tx, c change) {
	v := m.o.Catalog.Volumes.Record(c.volume)
	if !undisturbed(v) {
		return
	}
	s, p := v.Clone, c.report
	if s.Origin.Number != c.number || s.Origin.Fill.Round != c.round || s.Origin.Fill.Stopped != "" {
		return
	}
	s.ChangeFill(func(f *snapshots.Fill) {
		f.Stopped = names.Clean(p.GetChanged(), textMax)
		f.Done = max(f.Done, int64(min(p.GetComplete(), uint64(s.Origin.Size))))
		if f.LUN != nil && f.LUN.Fingerprint == nil && len(p.GetFingerprint()) > 0 {
			f.LUN = new(*f.LUN)
			f.LUN.Fingerprint = p.GetFingerprint()
		}
	})
	if finished(&s.Origin, p) {
		s.Work = snapshots.Work{Kind: snapshots.WorkEndFill, StartedUnixMs: time.Now().UnixMilli()}
		if lost := p.GetUnreadableBytes(); lost > 0 {
			m.event(x, v, "filled", events.Warning, "was filled from %s, with zeroes in place of %s that could not be read", s.Origin.Name, format.ExactSize(lost))
		} else {
			m.event(x, v, "filled", events.Info, "was filled from %s", s.Origin.Name)
		}
	}
	m.o.Catalog.Fills.Put(x, v.ID, s)
}

// event records an event about a volume when x is applied.
func (m *Manager) event(x *metastore.Tx, v *catalog.VolumeRecord, action string, severity events.Severity, text string, args ...any) {
	e := events.Event{Kind: events.Task, Action: action, Severity: severity, Subject: "volume " + v.Name}
	e.Text = fmt.Sprintf("Volume %s %s.", v.Name, fmt.Sprintf(text, args...))
	x.Apply(func() { m.o.Record(e) })
}

// status returns what is known about a fill beyond its record.
func (f *fill) status(s *source, workers []jobs.Listener, now time.Time) *catalog.FillStatus {
	p := cmp.Or(f.ended, f.pass.last)
	out := &catalog.FillStatus{
		Number: f.number, Workers: addresses(workers, f.pass.worker, s.v.ID), Worker: f.pass.worker, Ended: f.ended != nil,
		Done: f.done, Total: f.total, UnreadableBytes: p.GetUnreadableBytes(),
	}
	for _, r := range p.GetUnreadable()[:min(len(p.GetUnreadable()), rangesMax)] {
		out.Unreadable = append(out.Unreadable, snapshots.Range{Offset: int64(r.GetOffset()), Length: int64(r.GetLength())})
	}

	lasting := !f.troubled.IsZero() && now.Sub(f.troubled) >= stallAfter
	trouble := names.Clean(f.trouble.GetTrouble(), textMax)
	switch {
	case s.problem != "":
		out.Stalled = s.problem
	case lasting && !slices.ContainsFunc(workers, func(w jobs.Listener) bool { return w.Up }):
		out.Stalled = "no worker is up"
	case lasting && f.trouble.GetSourceTrouble():
		out.Stalled = trouble
	case s.pause != "":
		out.Paused = s.pause
	case lasting:
		out.Paused = cmp.Or(trouble, "no worker has taken the fill")
	case f.done > f.older.done && now.Sub(f.older.at) >= rateLeast:
		out.Left = time.Duration(float64(f.total-f.done) / float64(f.done-f.older.done) * float64(now.Sub(f.older.at)))
	}
	return out
}
