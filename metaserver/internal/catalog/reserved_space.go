package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Every change that makes the disks owe more takes three steps:
//
//  1. The metaserver checks its own figures, in the transaction. So a request that is far too large never reaches a disk, where
//     it would stop the growth of other volumes.
//  2. The disks enforce the new amount, and then measure their free space. Hosts may have taken some since the figures.
//  3. Only then does the call succeed. If a disk lacks space, the change is undone.

// confirmMax bounds step 2, in which a disk may have to count the blocks of snapshots.
const confirmMax = 2 * time.Minute

// Reserver keeps the space of reserved volumes. *topology.Topology documents the methods.
type Reserver interface {
	Reserve(volume layout.VolumeID, old, sizes map[layout.CopysetID]uint64)
	Own(volume layout.VolumeID, in []layout.CopysetID) map[layout.CopysetID]uint64
	ReservesVolumes(pool string) bool
	ConfirmReserved(ctx context.Context, in []layout.CopysetID) (placement.Shortage, error)
}

// Reserved reports whether the disks keep space for the volume, or would after an undelete.
func (v *VolumeRecord) Reserved() bool { return v.ReservedSize > 0 }

// reservedSizes returns the size of the volume's reserved chunks in each copyset. v may be nil.
func (v *VolumeRecord) reservedSizes() map[layout.CopysetID]uint64 {
	if v == nil || !v.Reserved() || v.deleted() {
		return nil
	}
	chunks := uint32(layout.ChunksFor(max(v.Size, v.ReservedSize), v.ChunkSize, v.StripeCount))
	covered := VolumeRecord{ChunkSize: v.ChunkSize}
	for _, r := range v.Ranges {
		if r.First < chunks {
			r.Chunks = min(r.Chunks, chunks-r.First)
			covered.Ranges = append(covered.Ranges, r)
		}
	}
	sizes := map[layout.CopysetID]uint64{}
	addChunks(sizes, &covered)
	maps.DeleteFunc(sizes, func(_ layout.CopysetID, size uint64) bool { return size == 0 })
	return sizes
}

// followReserved tells the disks about a change of a volume's record. old may be nil.
func (cat *Catalog) followReserved(old, v *VolumeRecord) {
	was, now := old.reservedSizes(), v.reservedSizes()
	if cat.o.Reserver == nil || len(was)+len(now) == 0 {
		return
	}
	if len(was) > 0 && old.CopyID() != v.CopyID() {
		cat.o.Reserver.Reserve(old.CopyID(), was, nil)
		was = nil
	}
	if !maps.Equal(was, now) {
		cat.o.Reserver.Reserve(v.CopyID(), was, now)
	}
}

// checkReservable is step 1 for a volume that becomes reserved, or grows. old may be nil. The caller holds the turn.
func (cat *Catalog) checkReservable(old, v *VolumeRecord) error {
	if cat.o.Reserver == nil {
		return ErrReserveLevel
	}
	was, more := old.reservedSizes(), v.reservedSizes()
	if len(was) == 0 {
		was = cat.o.Reserver.Own(v.CopyID(), v.copysets())
	}
	for id, size := range more {
		more[id] = layout.WithIndex(size - min(was[id], size))
	}
	return errNotReserved(v, cat.o.Space.Shortage(more))
}

// ErrReserveLevel is the refusal of a cluster whose disks may not know of reserved volumes.
var ErrReserveLevel = apierr.New(apierr.Precondition, "space can be reserved only after the upgrade: first run ashlar cluster upgrade finish")

// errNotReserved returns the refusal for a shortage, or nil if there is none.
func errNotReserved(v *VolumeRecord, short placement.Shortage) error {
	if short.Disk == 0 {
		return nil
	}
	return apierr.New(apierr.Exhausted, "%s cannot be reserved for volume %q in pool %q: disk %d lacks %s. "+
		"Free some space (ashlar cluster space), or add disks", format.ExactSize(uint64(max(v.Size, v.ReservedSize))), v.Name, v.Pool,
		short.Disk, format.EstimatedSize(short.Need-short.Free))
}

// explainFull adds the missing amount to the error of a placement, if the pool has no space at all for more reserved bytes.
func explainFull(err error, volume, pool string, more uint64) error {
	if !apierr.Is(err, apierr.Exhausted) {
		return err
	}
	return apierr.New(apierr.Exhausted, "space cannot be reserved for volume %q: pool %q is full, and lacks %s. "+
		"Free some space (ashlar cluster space), or add disks", volume, pool, format.ExactSize(more))
}

// confirm is step 2 for the disks of some volumes.
func (cat *Catalog) confirm(ctx context.Context, volumes ...*VolumeRecord) (placement.Shortage, error) {
	if cat.o.Reserver == nil {
		return placement.Shortage{}, nil
	}
	in := map[layout.CopysetID]uint64{}
	for _, v := range volumes {
		maps.Copy(in, v.reservedSizes())
	}
	bounded, cancel := context.WithTimeout(ctx, confirmMax)
	defer cancel()
	short, err := cat.o.Reserver.ConfirmReserved(bounded, slices.Sorted(maps.Keys(in)))
	if err != nil && bounded.Err() != nil && ctx.Err() == nil {
		err = apierr.New(apierr.Precondition, "a disk has not confirmed the reserved space within %v: see ashlar cluster status", confirmMax)
	}
	return short, err
}

// confirmOrUndo takes steps 2 and 3. If the caller has left, the change stays, so that its retry finds it.
func (cat *Catalog) confirmOrUndo(ctx context.Context, v *VolumeRecord, undo func(context.Context) error) error {
	short, err := cat.confirm(ctx, v)
	if err = cmp.Or(err, errNotReserved(v, short)); err == nil || ctx.Err() != nil {
		return err
	}
	if failed := undo(metastore.Bookkeeping(ctx)); failed != nil {
		return fmt.Errorf("%w. The change could not be undone: %v", err, failed) //nolint:errorlint // the refusal decides the code
	}
	return err
}

// setReservedSize changes the field of a volume that still exists.
func (vs *Volumes) setReservedSize(ctx context.Context, id layout.VolumeID, size int64) (rec *VolumeRecord, err error) {
	err = vs.cat.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := vs.usable(id)
		if err != nil {
			return err
		}
		rec = new(*old)
		if old.Reserved() { // otherwise another call has ended the reservation
			rec.ReservedSize = size
			vs.put(x, rec)
		}
		return nil
	})
	return rec, err
}

// reservesNew reports whether a new volume of a pool is reserved. wish is that of its request, or nil.
func (vs *Volumes) reservesNew(pool string, wish *bool) bool {
	if wish != nil {
		return *wish
	}
	return vs.cat.o.Reserver != nil && vs.cat.o.Reserver.ReservesVolumes(pool)
}

// Reserve starts or ends the reservation of a volume's space.
func (vs *Volumes) Reserve(ctx context.Context, name string, reserve bool) (*VolumeRecord, error) {
	started := false
	rec, err := vs.change(ctx, name, func(x *metastore.Tx, old *VolumeRecord) (*VolumeRecord, error) {
		if old.Reserved() == reserve {
			return old, nil
		}
		next := new(*old)
		next.ReservedSize = 0
		if reserve {
			next.ReservedSize = next.Size
			for _, s := range vs.cat.Snapshots.Records(old.ID) { // a rollback may bring back a larger size
				next.ReservedSize = max(next.ReservedSize, s.Size)
			}
			if err := cmp.Or(vs.cat.Admit(old, OpReserve), vs.cat.checkReservable(old, next)); err != nil {
				return nil, err
			}
		}
		started = reserve
		vs.put(x, next)
		return next, nil
	})
	if err != nil || !reserve {
		return rec, err
	}
	return rec, vs.cat.confirmOrUndo(ctx, rec, func(ctx context.Context) (err error) {
		if started {
			_, err = vs.setReservedSize(ctx, rec.ID, 0)
		}
		return err
	})
}

// reserveGrowth reserves the space for a larger size, before hosts see that. It does nothing for a thin volume. The returned
// function gives the space back.
func (vs *Volumes) reserveGrowth(ctx context.Context, name string, size uint64) (undo func(context.Context) error, err error) {
	var rec *VolumeRecord
	undo = func(context.Context) error { return nil }
	before, err := vs.Find(name)
	if err != nil || !before.Reserved() {
		return undo, nil // the resize reports the error
	}
	err = vs.cat.Describer.Growing(ctx, func() error {
		rec, err = vs.resize(metastore.Bookkeeping(ctx), name, size, true)
		return err
	})
	if err != nil || rec.ReservedSize <= rec.Size {
		return undo, err
	}
	undo = func(ctx context.Context) error {
		_, err := vs.setReservedSize(ctx, rec.ID, before.ReservedSize)
		return err
	}
	return undo, vs.cat.confirmOrUndo(ctx, rec, undo)
}

// addReserving is add, and takes step 1 if the volume is to be reserved.
func (vs *Volumes) addReserving(x *metastore.Tx, rec *VolumeRecord, reserve bool) error {
	if reserve {
		rec.ReservedSize = rec.Size
		if err := vs.cat.checkReservable(nil, rec); err != nil {
			return err
		}
	}
	return vs.add(x, rec)
}

// ConfirmNew takes steps 2 and 3 for a new volume, if it is reserved. One that does not fit is deleted.
func (vs *Volumes) ConfirmNew(ctx context.Context, id layout.VolumeID) error {
	vs.mu.RLock()
	v := vs.get(id)
	vs.mu.RUnlock()
	if v == nil || !v.Reserved() {
		return nil
	}
	return vs.cat.confirmOrUndo(ctx, v, func(ctx context.Context) error {
		// A late retry of the call finds a volume that may be in use. The deletion is refused for one that is mapped.
		_, err := vs.cat.Trash.Delete(ctx, DeleteRequest{Name: fmt.Sprintf("%s%x", naaPrefix, v.NAA), Now: v.Access == firstAccess})
		return err
	})
}

// confirmUndeleted takes steps 2 and 3 for an undeleted volume. It returns thin if its space is gone, because its data matters more.
func (vs *Volumes) confirmUndeleted(ctx context.Context, rec *VolumeRecord) (*VolumeRecord, error) {
	if short, err := vs.cat.confirm(ctx, rec); err == nil && short.Disk == 0 || ctx.Err() != nil {
		return rec, ctx.Err()
	}
	return vs.setReservedSize(metastore.Bookkeeping(ctx), rec.ID, 0)
}

// checkSnapshotSpace is step 1 for a snapshot of some volumes, after which a reserved one needs its whole size again. The caller
// holds the turn or the lock.
func (cat *Catalog) checkSnapshotSpace(ids []layout.VolumeID) error {
	reserved := cat.reservedOf(ids)
	if len(reserved) == 0 {
		return nil
	}
	more := map[layout.CopysetID]uint64{}
	for _, v := range reserved {
		for id, own := range cat.o.Reserver.Own(v.CopyID(), v.copysets()) {
			more[id] += layout.WithIndex(own)
		}
	}
	return errSnapshotSpace(reserved[0], cat.o.Space.Shortage(more))
}

// confirmSnapshotSpace is step 2 for a snapshot that the copysets have taken. The caller holds neither the turn nor the lock.
func (cat *Catalog) confirmSnapshotSpace(ctx context.Context, ids []layout.VolumeID) error {
	cat.w.RLock()
	reserved := cat.reservedOf(ids)
	cat.w.RUnlock()
	if len(reserved) == 0 {
		return nil
	}
	short, err := cat.confirm(ctx, reserved...)
	return errors.Join(err, errSnapshotSpace(reserved[0], short))
}

func errSnapshotSpace(v *VolumeRecord, short placement.Shortage) error {
	if short.Disk == 0 {
		return nil
	}
	return apierr.New(apierr.Exhausted, "volume %q is reserved, so a snapshot needs space for all that was written since the last one, and "+
		"disk %d lacks %s. Free some space (ashlar cluster space), add disks, or make the volume thin (ashlar volume set %[1]s --reserve=false)",
		v.Name, short.Disk, format.EstimatedSize(short.Need-short.Free))
}

// reservedOf returns those of some volumes that are reserved. The caller holds the turn or the lock.
func (cat *Catalog) reservedOf(ids []layout.VolumeID) (reserved []*VolumeRecord) {
	for _, id := range ids {
		if v := cat.Volumes.get(id); v != nil && v.Reserved() && cat.o.Reserver != nil {
			reserved = append(reserved, v)
		}
	}
	return reserved
}

// WasReserved reports whether a volume in the trash is reserved. which is as in Undelete.
func (t *Trash) WasReserved(which string) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.ContainsFunc(t.matching(which), (*VolumeRecord).Reserved)
}
