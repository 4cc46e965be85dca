package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// reconciliation corrects the metadata of one volume to match what its copysets hold.
type reconciliation struct {
	cat *Catalog
	inv snapshots.Inventory
	// states is this volume's part of inv.
	states snapshots.CopysetStates
	// old is the restored record with the volume's current copy, and next becomes the corrected one.
	old  *VolumeRecord
	next VolumeRecord
	// described is the newest description of that copy, or nil.
	described *Description
	// unused are the copies to delete, with their copysets.
	unused map[layout.VolumeID][]layout.CopysetID
	// withhold is set if a salvage has affected the volume without knowing of it.
	withhold bool
	// ownEnd is the end of the volume's own, not inherited, blocks. It may be too low if it is below the size of the
	// volume or of its rollback.
	ownEnd int64
	// snapshots has a record for each version that a copyset stores or the metadata knows. changed are the ones to store.
	snapshots map[uint64]*snapshots.Record
	changed   []*snapshots.Record
}

// reconcile corrects the metadata of a volume. The record of the volume is stored last, so an interrupted attempt is retried.
func (rc *Reconciler) reconcile(ctx context.Context, id layout.VolumeID, s *survey) error {
	old, err := rc.relocate(ctx, id, s)
	if old == nil || err != nil {
		return err
	}

	r := &reconciliation{cat: rc.cat, inv: s.inv, old: old, snapshots: map[uint64]*snapshots.Record{}}
	r.described = s.described[old.CopyID()]
	r.states, err = s.statesOf(old)
	if err != nil {
		return err
	}

	// repairSalvaged comes before findUnused, which keeps more copies if the volume is withheld.
	if err := r.repairSalvaged(ctx); err != nil {
		return err
	}
	if err := r.takeState(ctx); err != nil {
		return err
	}
	r.findUnused(s)

	rc.mu.RLock()
	records := slices.Clone(rc.cat.Snapshots.Records(id))
	rc.mu.RUnlock()

	r.next = *r.old
	r.next.NeedsConfirmation = ""
	if r.deleted() {
		r.lose(records)
	} else if err := r.correct(ctx, records, s); err != nil {
		return err
	}

	if err := rc.cat.Snapshots.Replace(ctx, r.changed); err != nil {
		return err
	}
	return rc.cat.w.Update(ctx, r.store)
}

// correct computes the record and the snapshots of a volume whose data still exists. Each step uses the result of the one
// before it.
func (r *reconciliation) correct(ctx context.Context, records []*snapshots.Record, s *survey) error {
	if err := r.fence(ctx); err != nil {
		return err
	}
	if err := r.placement(ctx); err != nil {
		return err
	}
	if err := r.versions(ctx, records); err != nil {
		return err
	}
	r.base()
	if err := r.inbound(ctx, s.completeFlags); err != nil {
		return err
	}

	r.next.Clone.Lost = r.lostCopysets()
	if r.moved() {
		r.next.Clone.Replaced = snapshots.Replacement{} // its ranges are those of the old placement
	}
	// After the end of a fill or a flatten, nothing else would tell a salvage that its survivor has missed the replacement.
	if last, _ := lastRebase(r.states); r.described != nil && last != 0 && r.described.Volume.Clone.Replaced.Number == last {
		r.next.Clone.Replaced = r.described.Volume.Clone.Replaced
	}
	return nil
}

// deleted reports whether the volume's data is gone, in whole or in part.
func (r *reconciliation) deleted() bool { return deletedIn(r.states) || r.cloneLost() }

// lose drops the base, the operation in progress and the snapshots of a volume whose data is gone.
func (r *reconciliation) lose(records []*snapshots.Record) {
	r.next.NeedsConfirmation = ConfirmDeleted
	r.next.DataEnd = 0
	r.next.Clone = snapshots.CloneState{Rollbacks: r.old.Clone.Rollbacks}
	for _, old := range records {
		next := *old
		next.State = snapshots.Deleting
		r.changed = append(r.changed, &next)
	}
}

// copysets returns the copysets of the record, and all others that know the volume.
func (r *reconciliation) copysets() []layout.CopysetID {
	return slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(r.old.copysets(), maps.Keys(r.states)))))
}

// fence stops the writes of gateways that still use the lost placement, including those to copysets missing from the
// record.
func (r *reconciliation) fence(ctx context.Context) error {
	for _, c := range r.copysets() {
		if r.states[c].Access >= r.old.Access {
			continue
		}
		attempt, cancel := context.WithTimeout(ctx, revokeTimeout)
		_, err := r.cat.o.Raiser.RaiseAccess(attempt, c, r.old.CopyID(), r.old.Access)
		cancel()
		if err != nil {
			return fmt.Errorf("copyset %d is not responding, see ashlar copyset show %[1]d", c)
		}
	}
	return nil
}

// placement puts each chunk where its data is, and finds the data beyond the volume's size.
func (r *reconciliation) placement(ctx context.Context) error {
	if r.described == nil {
		r.next.RangeSnapshots = nil
		return r.inferPlacement(ctx)
	}

	r.next.RangeSnapshots = r.described.Volume.RangeSnapshots
	if ranges := r.described.Volume.Ranges; !isPrefix(ranges, r.old.Ranges) { // the record has a range that was never used
		r.next.Ranges = ranges
		r.next.Size = min(r.next.Size, int64(r.next.chunks())*int64(r.next.ChunkSize))
	}

	m := r.next.layoutMap()
	chunks, err := r.cat.o.Replicas.Chunks(ctx, m.CopyID(), m.Copysets(), r.lastStripe())
	for _, c := range chunks {
		if at, _ := m.Copyset(c.Index); at == c.Copyset && c.End > 0 {
			r.ownEnd = max(r.ownEnd, m.Offset(c.Index, c.End-1)+1)
		}
	}
	return err
}

// lastStripe returns the first chunk that may have data beyond the size of the volume or of its rollback.
func (r *reconciliation) lastStripe() uint32 {
	v := &r.next
	size := min(v.Size, cmp.Or(v.Clone.Work.To.Size, v.Size))
	return uint32(size/(int64(v.ChunkSize)*int64(v.StripeCount))) * v.StripeCount
}

// moved reports whether the placement has changed.
func (r *reconciliation) moved() bool {
	return !reflect.DeepEqual(r.old.Ranges, r.next.Ranges)
}

// lacking returns the copysets of the new placement for which has is false.
func (r *reconciliation) lacking(has func(layout.CopysetID) bool) []layout.CopysetID {
	return slices.DeleteFunc(r.next.copysets(), has)
}

// versions corrects the snapshot records, and creates records for versions that have none.
func (r *reconciliation) versions(ctx context.Context, records []*snapshots.Record) error {
	for _, old := range records {
		next := *old
		next.Lost = r.states.Lost(old.Cut)

		whole := r.kept(old.Cut, old.Map(&snapshots.Volume{Map: r.old.layoutMap()}).Copysets())
		partlyDropped := !whole && old.State != snapshots.Incomplete
		recordedAsDeleting := old.State == snapshots.Deleting && old.Name != "" && !old.Recovered
		switch {
		case partlyDropped || !r.keptAnywhere(old.Cut):
			next.State = snapshots.Deleting
		case recordedAsDeleting && r.old.Restore.Pending == Restored:
			next.State = snapshots.Ready // its write barrier succeeded after the backup, or its deletion had not started
		}

		if r.moved() || old.Ranges > len(r.next.Ranges) {
			r.place(&next)
		}
		r.snapshots[old.Cut] = &next
		if !reflect.DeepEqual(old, &next) {
			r.changed = append(r.changed, &next)
		}
	}

	// A version that no copyset keeps is deleted, or its write barrier did not finish, so its record is not stored.
	for _, number := range r.states.Numbers() {
		if r.snapshots[number] != nil {
			continue
		}
		found, err := r.recover(ctx, number)
		if err != nil {
			return err
		}
		r.snapshots[number] = found
		if r.keptAnywhere(number) {
			r.changed = append(r.changed, found)
		}
	}
	return nil
}

// kept reports whether all these copysets have a version as part of a snapshot.
func (r *reconciliation) kept(version uint64, in []layout.CopysetID) bool {
	return !slices.ContainsFunc(in, func(c layout.CopysetID) bool { return !r.states[c].Versions[version].Kept })
}

func (r *reconciliation) keptAnywhere(version uint64) bool {
	for _, in := range r.states {
		if in.Versions[version].Kept {
			return true
		}
	}
	return false
}

// place gives a snapshot the new placement. Absent covers the copysets of the old placement too, because an interrupted
// attempt is retried with that one.
func (r *reconciliation) place(s *snapshots.Record) {
	s.Ranges = len(r.next.Ranges)
	s.Absent = slices.DeleteFunc(slices.Concat(r.old.copysets(), r.next.copysets()), func(c layout.CopysetID) bool { return r.states.Has(c, s.Cut) })
	s.Absent = slices.Compact(slices.Sorted(slices.Values(s.Absent)))
}

// recover returns a record for a version that is missing from the metadata. Its size is lost, so it gets one that
// covers its data.
func (r *reconciliation) recover(ctx context.Context, number uint64) (*snapshots.Record, error) {
	s := &snapshots.Record{
		Volume: r.old.ID, Cut: number, Name: fmt.Sprint("recovered-", number), State: r.stateOf(number), Recovered: true,
		CreatedUnixMs: r.cat.o.Now().UnixMilli(), Lost: r.states.Lost(number), Copy: r.old.Copy,
	}
	s.Bases = r.inv.Bases(s.Base())
	if r.states.Temporary(number) {
		s.Name = ""
		s.State = snapshots.Deleting
		s.Temporary = true
	}
	r.place(s)

	// The search for the end of the data covers all chunks of the placement.
	m := r.next.layoutMap()
	last := m.Ranges[len(m.Ranges)-1]
	s.Size = int64(last.First+last.Chunks) * int64(m.ChunkSize)
	end, err := r.cat.o.Replicas.End(ctx, snapshots.Version{Cut: number, Map: s.Map(&snapshots.Volume{Map: m})}, m.Size)
	s.Size = m.Size
	if end > m.Size {
		s.Size = end
	}
	return s, err
}

// stateOf returns the state of a version without a record. Copysets keep a version only after all of them have taken
// it, so it is complete unless one has dropped it since. A copyset that lacks it either dropped it or joined the volume
// later. The latter is certain if its range says so, or if it has never seen so high a number.
func (r *reconciliation) stateOf(version uint64) snapshots.State {
	state := snapshots.Ready
	for c, in := range r.states {
		v, has := in.Versions[version]
		kept := has && v.Kept
		joinedLater := !has && (in.Last < version || r.next.joinedAfter(c, version))
		switch {
		case kept, joinedLater:
		case has, slices.Contains(r.old.Ranges[0].Copysets, c): // a copyset of the first range cannot have joined later
			return snapshots.Deleting
		default:
			state = snapshots.Incomplete
		}
	}
	return state
}

// store adds the corrected record to x. Other fields of the record may have changed in the meantime.
func (r *reconciliation) store(x *metastore.Tx) error {
	now := r.cat.Volumes.any(r.old.ID)
	if now == nil || !now.reconciling() {
		return nil
	}
	if !reflect.DeepEqual(now.Clone, r.old.Clone) || now.Copy != r.old.Copy {
		return errChanged
	}

	next := *now
	becomesInbound := now.Clone.Inbound.Kind == "" && r.next.Clone.Inbound.Kind != ""
	if becomesInbound { // hosts may have been using it
		next = *now.raised()
		next.Rights = next.Access
	}
	next.Size = r.next.Size
	next.DataEnd = r.next.DataEnd
	next.Ranges = r.next.Ranges
	next.RangeSnapshots = r.next.RangeSnapshots
	next.Clone = r.next.Clone
	next.Restore.end()
	next.Restore.Access = 0
	next.Salvage.Withheld = next.Salvage.Withheld || r.withhold
	r.storeMove(x, &next)

	// The copysets that the record lacked have to get the access generation too.
	if r.moved() {
		next.Pending = next.copysets()
	}

	// No number that a copyset has seen may be issued again. That includes the one for a rollback from finishRollback.
	for _, in := range r.states {
		r.cat.Snapshots.RaiseNextCut(x, in.Last+1)
	}
	if w := &next.Clone.Work; w.Kind == snapshots.WorkRollback && w.To.Number == 0 {
		w.To.Number = r.cat.Snapshots.Number(x)
	}

	// confirmReason has not seen the description if the volume has moved, or its copysets did not respond. Hosts have waited then.
	hostsWaited := now.Restore.Pending == Restored && now.Restore.Unsafe
	if hostsWaited && next.NeedsConfirmation == "" && r.cat.Volumes.registeredSinceBackup(now, r.described) {
		next.NeedsConfirmation = ConfirmAccess
	}
	if r.next.NeedsConfirmation == ConfirmDeleted {
		next.NeedsConfirmation = ConfirmDeleted
		if next.Trash != nil {
			next = *r.cat.Trash.gone(&next)
		}
	}
	r.cat.Volumes.put(x, &next)
	x.Apply(r.cat.revoker.wake)

	if r.moved() || len(r.changed) > 0 || !reflect.DeepEqual(r.old.Clone, next.Clone) {
		r.cat.o.Log.Warn("corrected volume metadata from its copysets", zap.String("volume", next.Name), zap.Bool("placement", r.moved()),
			zap.Int("snapshots", len(r.changed)), zap.Int64("data_end", next.DataEnd), zap.String("work", string(next.Clone.Work.Kind)))
	}
	return nil
}
