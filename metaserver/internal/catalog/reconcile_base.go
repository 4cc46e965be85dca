package catalog

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// metadataRestored is the reason given when a rollback or a move in restored metadata is aborted.
const metadataRestored = "the metadata was restored"

// lastRebase returns the number of a volume's last REBASE, and its base if any copyset still has it.
func lastRebase(states snapshots.CopysetStates) (number uint64, base layout.Base) {
	for _, in := range states {
		if in.Rebased > number || (in.Rebased == number && in.Base.Is()) {
			number, base = in.Rebased, in.Base
		}
	}
	return number, base
}

// before returns the snapshot taken by the rollback with the given number, or 0 if anything has happened to the volume
// since.
func before(states snapshots.CopysetStates, number uint64) (version uint64) {
	for _, in := range states {
		if in.Last > number {
			return 0
		}
		if in.Rebased == number && len(in.Versions) > 0 {
			version = max(version, slices.Max(slices.Collect(maps.Keys(in.Versions))))
		}
	}
	return version
}

// halfDone reports whether the REBASE with the given number missed a copyset. Such a copyset has the rollback's
// snapshot, unlike one that joined the volume later or was salvaged.
func halfDone(states snapshots.CopysetStates, number uint64) bool {
	kept := before(states, number)
	for _, in := range states {
		if in.Rebased < number && in.Versions[kept].Kept && !in.Versions[kept].Missed {
			return true
		}
	}
	return false
}

// unfinished reports whether the record has a clone or a rollback whose REBASE has not reached all its copysets. A rollback
// counts only once it has reached one.
func unfinished(v *VolumeRecord, states snapshots.CopysetStates) bool {
	w := &v.Clone.Work
	last, _ := lastRebase(states)
	cloning := w.Kind == snapshots.WorkClone && last <= w.To.Number
	rollingBack := w.Kind == snapshots.WorkRollback && last == w.To.Number
	missed := func(c layout.CopysetID) bool { return states[c].Rebased < w.To.Number }
	return (cloning || rollingBack) && slices.ContainsFunc(v.copysets(), missed)
}

// cloneLost reports whether the volume is an unfinished clone whose snapshot is gone.
func (r *reconciliation) cloneLost() bool {
	w := &r.old.Clone.Work
	if w.Kind != snapshots.WorkClone || w.To.Fill != nil || !unfinished(r.old, r.states) {
		return false
	}
	base := w.To.Base()
	return slices.ContainsFunc(w.To.Placed(r.old.layoutMap()).Copysets(), func(c layout.CopysetID) bool {
		return r.states[c].Rebased < w.To.Number && !r.inv[base.Volume].Has(c, base.Version)
	})
}

// base corrects the volume's base, operation in progress and size. The only work it starts is to complete a REBASE that
// some copysets have already applied.
func (r *reconciliation) base() {
	s := &r.next.Clone
	last, base := lastRebase(r.states)

	// A REBASE that has reached only some copysets is completed, whether or not the record has it.
	switch {
	case r.resumeFill(last):
		return
	case unfinished(r.old, r.states):
		s.Work.Decided = s.Work.Kind == snapshots.WorkRollback
		if s.Work.Decided {
			r.widenTo(&s.Work.To)
		}
		return
	case halfDone(r.states, last):
		r.finishRollback(last, base)
		return
	}

	// Otherwise the last REBASE is the volume's origin.
	work := s.Work
	known := s.Origin.Number == last
	if known {
		r.next.DataEnd = max(r.next.DataEnd, r.ownEnd)
	} else {
		r.adopt(last, base)
	}

	// The origin has to list exactly the copysets that have the base.
	based := func(c layout.CopysetID) bool { return r.states[c].Base == base }
	lacksBase := func(c layout.CopysetID) bool { return !based(c) }
	switch {
	case !base.Is():
		s.Origin = snapshots.Origin{}
	case !known || r.moved() || slices.ContainsFunc(s.Origin.Placed(r.next.layoutMap()).Copysets(), lacksBase):
		r.widen(&s.Origin, based)
	}

	if r.next.DataEnd <= r.next.Size {
		r.next.DataEnd = 0
	}

	// The recorded operation may have ended since the backup.
	switch work.Kind {
	case snapshots.WorkClone, snapshots.WorkRollback:
		r.endRebase(&work, last, base, known)
	case snapshots.WorkFlatten, snapshots.WorkEndFill:
		if !known || !base.Is() { // the base that it was copying is no longer the volume's
			s.Work = snapshots.Work{}
		}
	case snapshots.WorkImport:
		if last > 0 || len(r.states.Numbers()) > 0 { // neither happens during an import
			s.Work = snapshots.Work{}
		}
	}
}

// endRebase ends a recorded clone or rollback that either all copysets or none have applied.
func (r *reconciliation) endRebase(work *snapshots.Work, last uint64, base layout.Base, known bool) {
	s := &r.next.Clone
	edge := (work.To.Size + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
	applied := work.To.Number == last && base.Is()
	needsTrim := work.To.DataEnd > work.To.Size

	switch {
	case applied && needsTrim && r.ownEnd <= edge:
		// The data beyond the snapshot's size may not be zeroed yet. Hosts have written nothing there, so redo that
		// step.
		s.Work.To = s.Origin
		s.Work.Decided = work.Kind == snapshots.WorkRollback
	case work.Kind == snapshots.WorkRollback && known:
		s.GiveUp(metadataRestored)
		if !base.Is() {
			s.Work = snapshots.Work{}
		}
	default:
		s.Work = snapshots.Work{}
	}
}

// adopt takes over a REBASE that differs from the volume's recorded origin. The volume never shrinks.
func (r *reconciliation) adopt(number uint64, base layout.Base) {
	s := &r.next.Clone
	s.Before = ""
	r.next.DataEnd = r.ownEnd

	switch {
	case !base.Is():
		return
	case s.Work.To.Number == number:
		s.Origin = s.Work.To
		r.next.Size = max(r.next.Size, s.Origin.Size)
		return
	}

	s.Origin = r.originOf(number, base)
	r.next.Size = max(r.next.Size, s.Origin.Size)
	r.next.DataEnd = max(r.next.DataEnd, s.Origin.DataEnd)

	// Data beyond the snapshot's size may be inherited, so a flatten has to copy it.
	s.Origin.Number = number
	s.Origin.Size = max(s.Origin.Size, s.Origin.DataEnd)
	s.Origin.DataEnd = 0
}

// originOf returns the origin for the base of a REBASE.
func (r *reconciliation) originOf(number uint64, base layout.Base) snapshots.Origin {
	if base.Volume == r.old.CopyID() {
		return snapshots.OriginOf(r.old.Name, r.snapshots[base.Version])
	}
	if o, _ := r.recorded(number); o.Base() == base {
		return o
	}
	if r.old.Clone.Origin.Base() == base {
		return r.old.Clone.Origin
	}
	return snapshots.Origin{ // salvages have lost the description
		Bases: slices.Concat([]layout.Base{base}, r.inv.Bases(base)), Name: fmt.Sprint("snapshot number ", base.Version), Size: r.next.Size,
	}
}

// widenTo is widen for the origin of a rollback that has yet to be completed.
func (r *reconciliation) widenTo(o *snapshots.Origin) {
	base := o.Base()
	r.widen(o, func(c layout.CopysetID) bool { return r.inv[base.Volume].Has(c, base.Version) })
}

// widen gives an origin the entire new placement, minus the copysets that do not have it.
func (r *reconciliation) widen(o *snapshots.Origin, has func(layout.CopysetID) bool) {
	o.Ranges, o.Absent = len(r.next.Ranges), r.lacking(has)
}

// finishRollback creates the work to complete a half-done rollback that is missing from the metadata. If the copysets
// that applied it do not reveal its snapshot, the volume gets the content from before the rollback.
func (r *reconciliation) finishRollback(number uint64, base layout.Base) {
	kept := r.snapshots[before(r.states, number)]
	w := snapshots.Work{
		Kind: snapshots.WorkRollback, StartedUnixMs: r.cat.o.Now().UnixMilli(), To: snapshots.OriginOf(r.old.Name, kept),
		KeepAs: kept.Name, Kept: kept.Cut, Decided: true,
	}
	if base.Is() { // otherwise store allocates a new number
		w.To = r.originOf(number, base)
		w.To.Number = number
	}
	r.widenTo(&w.To)
	r.next.Clone.Work = w
}
