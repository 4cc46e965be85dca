package catalog

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fillDiffers reports whether a copyset has a fill that a record lacks, or lacks the record's.
func fillDiffers(v *VolumeRecord, states snapshots.CopysetStates) bool {
	o := &v.Clone.Origin
	if v.Clone.Filling() && len(missedLose(o, v, states)) > 0 {
		return true
	}
	return slices.ContainsFunc(v.copysets(), func(c layout.CopysetID) bool { return v.Clone.Unsupplied(states[c]) })
}

// missedLose returns the copysets that have not got the LOSE of a fill.
func missedLose(o *snapshots.Origin, v *VolumeRecord, states snapshots.CopysetStates) []layout.CopysetID {
	return slices.DeleteFunc(o.FillMap(v.layoutMap()).Copysets(), func(c layout.CopysetID) bool { return states[c].Rebased >= o.Number })
}

// recorded returns the origin with a number from the description or the record, and whether all copysets had acknowledged it.
// The description comes first, because it may have later credentials.
func (r *reconciliation) recorded(number uint64) (o snapshots.Origin, acknowledged bool) {
	known := []*snapshots.CloneState{&r.old.Clone}
	if r.described != nil {
		known = slices.Insert(known, 0, &r.described.Volume.Clone)
	}
	for _, s := range known {
		if s.Origin.Number == number {
			return s.Origin, true
		}
	}
	for _, s := range known {
		if s.Work.To.Number == number {
			return s.Work.To, false
		}
	}
	return snapshots.Origin{}, false
}

// resumeFill reports whether the volume's last replacement is a fill that has not ended in all copysets, and then starts that
// fill again. It never just sends a missing DETACH, because a salvage may have lost supplied blocks.
func (r *reconciliation) resumeFill(last uint64) bool {
	o, acknowledged := r.recorded(last)
	if o.Fill == nil {
		return false
	}
	missed := missedLose(&o, &r.next, r.states)
	unfilled := slices.ContainsFunc(r.next.copysets(), func(c layout.CopysetID) bool { return r.states[c].Unfilled })
	if len(missed) == 0 && !unfilled {
		return false
	}

	s := &r.next.Clone
	work := s.Work
	if work.Kind == snapshots.WorkRollback && work.To.Number > last {
		s.GiveUp(metadataRestored)
	}
	s.Work = snapshots.Work{}
	if acknowledged || len(missed) == 0 {
		s.Origin = o
		s.Origin.Absent = nil
		s.Replaced = snapshots.Replacement{Number: last, Ranges: o.Ranges}
		s.RestartFill()
		o = s.Origin
		r.next.Size = max(r.next.Size, o.Size)
		r.next.DataEnd = 0
		if r.ownEnd > r.next.Size {
			r.next.DataEnd = r.ownEnd
		}
	}
	if len(missed) == 0 {
		return true
	}

	// Source data in a copyset that has lost the volume would undo the writes of hosts unnoticed.
	o.Absent = slices.DeleteFunc(missed, func(c layout.CopysetID) bool { return !r.emptiedSinceDescribed(c) })
	s.Work = snapshots.Work{Kind: snapshots.WorkRollback, StartedUnixMs: r.cat.o.Now().UnixMilli(), To: o, Decided: true}
	if work.To.Number == last {
		s.Work.Kind, s.Work.KeepAs, s.Work.Kept = work.Kind, work.KeepAs, work.Kept
	}
	return true
}

// emptiedSinceDescribed reports whether a salvage has continued a copyset without a survivor since the volume was last described.
func (r *reconciliation) emptiedSinceDescribed(c layout.CopysetID) bool {
	if r.cat.o.Topology == nil {
		return false
	}
	number, _ := r.cat.o.Topology.SalvageOf(c)
	return placement.LostData(number) && (r.described == nil || placement.SalvageRun(number) > r.described.LastSalvage)
}

// lostCopysets returns the copysets in which the corrected volume may have lost blocks.
func (r *reconciliation) lostCopysets() []layout.CopysetID {
	lost := r.states.Lost(0)
	for c, in := range r.states {
		if r.next.Clone.Unsupplied(in) {
			lost = append(lost, c)
		}
	}
	slices.Sort(lost)
	return lost
}
