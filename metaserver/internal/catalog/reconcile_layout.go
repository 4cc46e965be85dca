package catalog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A volume may have grown or moved since the restored backup, also more than once and to another pool. The evidence:
//
//   - The description of a copy has its layout, and names its volume. That is enough if the old pool is gone.
//   - The seal of a copy names its successor, and outlasts its deletion.
//
// The layout goes into the record as soon as it is known, so a salvage or an acceptance works with the right copysets.

// errMovedAway means that a seal names a copy whose layout is unknown.
var errMovedAway = errors.New("it has moved, and no copyset has reported its new layout: start all machines. " +
	"After a move below feature level 7, add a later metadata backup with ashlar recover --metadata-file FILE")

// sealedIn reports whether any copyset has sealed a copy.
func sealedIn(states snapshots.CopysetStates) bool {
	for _, in := range states {
		if in.Successor != 0 {
			return true
		}
	}
	return false
}

// deletedIn reports whether any copyset has deleted a copy.
func deletedIn(states snapshots.CopysetStates) bool {
	for _, in := range states {
		if in.Access == layout.DeletedAccess {
			return true
		}
	}
	return false
}

// replacedBy returns the successor of a copy that was deleted while it was sealed, or 0.
func replacedBy(states snapshots.CopysetStates) layout.VolumeID {
	for _, in := range states {
		if in.Successor != 0 && in.Access == layout.DeletedAccess {
			return in.Successor
		}
	}
	return 0
}

// successorOf returns the copy that has replaced the one in a record, or 0. While all copysets are sealed, the successor has
// their content, so it counts even if the switch was never stored. The exception is a move that was canceled instead.
func (s *survey) successorOf(v *VolumeRecord) (next layout.VolumeID, err error) {
	id := v.CopyID()

	// A copy that was deleted while sealed, or a later copy that is described as complete, proves a switch.
	next = replacedBy(s.inv[id])
	for _, other := range s.copies[v.ID] {
		if other > id && !s.described[other].Partial {
			next = max(next, other)
		}
	}
	if next != 0 || !sealedIn(s.inv[id]) {
		return next, nil
	}

	// Otherwise the seals decide, and only if every copyset has one.
	states, err := s.statesOf(v)
	if err != nil {
		return 0, err
	}
	if !s.settled[id] {
		return 0, errors.New("a move has sealed it, and a copyset is not responding: see ashlar cluster status")
	}
	for _, c := range slices.AppendSeq(v.copysets(), maps.Keys(states)) {
		if states[c].Successor == 0 {
			return 0, nil
		}
		next = states[c].Successor
	}

	if sealedIn(s.inv[next]) { // it was in use
		return next, nil
	}
	if deletedIn(s.inv[next]) || v.gaveUp(next) {
		return 0, nil
	}
	if err := s.checkCopyExists(v, next); err != nil {
		return 0, err
	}
	return next, nil
}

// gaveUp reports whether a record shows that a move has ended without a switch. An acceptance ends one without knowing that.
func (v *VolumeRecord) gaveUp(move layout.VolumeID) bool {
	if v.Move.ID == move {
		return v.Move.endedWithoutSwitch()
	}
	return v.Move.ID > move
}

// checkCopyExists returns an error if the copy that the seals of a volume name may have been deleted. The sealed copy then
// has the only data.
func (s *survey) checkCopyExists(v *VolumeRecord, id layout.VolumeID) error {
	later := s.layoutOf(v, id)
	if later == nil {
		return errMovedAway
	}
	if err := s.awaited(later.copysets()); err != nil {
		return err
	}

	if s.described[id] != nil { // repairSalvaged finds what a salvage has lost
		return nil
	}
	for _, c := range later.copysets() {
		if _, has := s.inv[id][c]; !has {
			return fmt.Errorf("a move has sealed it, and copyset %d has lost the new copy, see ashlar copyset show %[1]d", c)
		}
	}
	return nil
}

// follow changes a record to the latest copy and layout that the copysets have reported. An error means that there may be a
// later one.
func (s *survey) follow(v *VolumeRecord) error {
	for {
		if d := s.described[v.CopyID()]; d != nil {
			v.growTo(d.Volume)
		}
		id, err := s.successorOf(v)
		if id == 0 {
			return err
		}

		// Copies that have been replaced in turn need no layout.
		for replacedBy(s.inv[id]) != 0 {
			v.Restore.Former = append(slices.Clone(v.Restore.Former), id)
			id = replacedBy(s.inv[id])
		}
		later := s.layoutOf(v, id)
		if later == nil {
			return errMovedAway
		}
		v.moveTo(later)
	}
}

// layoutOf returns a record of a volume with a later copy, or nil if the layout of that copy is unknown.
func (s *survey) layoutOf(v *VolumeRecord, id layout.VolumeID) *VolumeRecord {
	later := *v
	switch {
	case s.described[id] != nil:
		return s.described[id].Volume
	case v.Move.Running() && v.Move.ID == id:
		later.useCopy(id, v.Move.Pool, v.Target().Ranges)
	case deletedIn(s.inv[id]): // it has no data to place
		later.useCopy(id, v.Pool, []layout.Range{{Chunks: v.chunks(), Copysets: slices.Sorted(maps.Keys(s.inv[id]))}})
	default:
		return nil
	}
	return &later
}

// growTo gives a record the ranges and the size that another record of the same copy has added. A volume never shrinks.
func (v *VolumeRecord) growTo(later *VolumeRecord) {
	if isPrefix(v.Ranges, later.Ranges) {
		v.Ranges = later.Ranges
	}
	if later.Size <= int64(v.chunks())*int64(v.ChunkSize) {
		v.Size = max(v.Size, later.Size)
	}
}

// moveTo gives a record the copy of a later one.
func (v *VolumeRecord) moveTo(later *VolumeRecord) {
	v.Restore.Former = append(slices.Clone(v.Restore.Former), v.CopyID())
	v.Restore.Unsafe = true
	v.useCopy(later.CopyID(), later.Pool, later.Ranges)
	v.Clone.Replaced = later.Clone.Replaced
	v.Size = max(later.Size, min(v.Size, int64(v.chunks())*int64(v.ChunkSize)))
	v.Pending = nil
}

// relocate stores the latest copy and layout of a volume, and returns its record. That is nil if the volume needs no
// reconciliation any more.
func (rc *Reconciler) relocate(ctx context.Context, id layout.VolumeID, s *survey) (v *VolumeRecord, err error) {
	var incomplete error
	err = rc.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old := rc.cat.Volumes.any(id)
		if old == nil || !old.reconciling() {
			return nil
		}
		v = new(*old)
		incomplete = s.follow(v)
		if !reflect.DeepEqual(old, v) {
			rc.putRelocated(x, old, v)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return v, incomplete
}

// putRelocated adds a record with another layout to x. If it has another copy, the move in the record is over.
func (rc *Reconciler) putRelocated(x *metastore.Tx, old, v *VolumeRecord) {
	defer rc.cat.Volumes.put(x, v)
	if v.Copy == old.Copy {
		return
	}

	switch move := v.Move.ID; {
	case !v.Move.Running():
	case move == v.Copy || slices.Contains(v.Restore.Former, move):
		rc.cat.Moves.end(v, MoveDone, "")
	default:
		v.Restore.Former = append(slices.Clone(v.Restore.Former), move)
	}

	if v.Move.ID != v.Copy { // the record has an earlier move
		v.Move = Move{ID: v.Copy, State: MoveDone, Pool: v.Pool, EndedUnixMs: rc.cat.o.Now().UnixMilli()}
	}
	if v.NeedsConfirmation == ConfirmDeleted { // only the old copy was
		v.NeedsConfirmation = rc.cat.Volumes.movedReason(v)
	}
}

// findUnused sets unused to the copies that the volume has left, and to those of moves that never switched. All copysets of
// its current copy have responded, and have not replaced it.
func (r *reconciliation) findUnused(s *survey) {
	r.unused = map[layout.VolumeID][]layout.CopysetID{}
	for _, id := range r.old.Restore.Former {
		states := s.inv[id]
		left := slices.DeleteFunc(slices.Sorted(maps.Keys(states)), func(c layout.CopysetID) bool { return states[c].Access == layout.DeletedAccess })
		if len(left) > 0 {
			r.unused[id] = left
		}
	}

	// The other copies are judged by their seals and descriptions, and a salvage may have lost a seal. Without one, a copy
	// that has replaced the current one would look unfinished.
	sealsMayBeLost := r.withhold || r.old.Withheld() || r.deleted()
	if sealsMayBeLost || r.old.Restore.Pending != Restored {
		return
	}
	for _, id := range s.copies[r.old.ID] {
		d := s.described[id]
		recorded := r.old.Move.Running() && r.old.Move.ID == id
		replaced := id < r.old.CopyID() && sealedIn(s.inv[id])
		unfinished := d.Partial && id != r.old.CopyID() && !recorded
		if (replaced || unfinished) && r.unused[id] == nil && s.awaited(d.Volume.copysets()) == nil {
			r.unused[id] = d.Volume.copysets()
		}
	}
}

// storeMove adds the deletion of the unused copies to x, and gives up the move in the record. The new copy of that move may
// have changed since the backup, so the move cannot continue.
func (r *reconciliation) storeMove(x *metastore.Tx, next *VolumeRecord) {
	for _, id := range slices.Sorted(maps.Keys(r.unused)) {
		kind := " (unused copy)"
		if id < next.CopyID() {
			kind = " (old copy)"
		}
		r.cat.Moves.discard(x, next.Name+kind, next.Pool, id, r.unused[id])
	}
	if next.Move.Running() && r.old.Restore.Pending == Restored {
		r.cat.Moves.discard(x, next.Name+" (unused copy)", next.Move.Pool, next.Move.ID, next.Move.Copysets)
		r.cat.Moves.endAfterRestore(next)
	}
}
