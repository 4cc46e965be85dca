package catalog

import (
	"cmp"
	"context"
	"errors"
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
//  1. The metaserver checks its own figures. So a request that is far too large never reaches a disk, where it would stop the
//     growth of other volumes.
//  2. The disks enforce the new amount, and then measure their free space. Hosts may have taken some since the figures.
//  3. Only then is the change stored. Until then a reservation is a spaceHold, and a snapshot is still being cut.

// confirmMax bounds step 2 for a snapshot, which outlasts its call. A hold waits as long as its caller does, because a disk may
// have to count all blocks of a large volume, and would start over for the next hold.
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

// checkReservable is step 1 for a volume that becomes reserved, or grows. own is from ownBlocks. The caller holds the lock.
func (cat *Catalog) checkReservable(v *VolumeRecord, own map[layout.CopysetID]uint64) error {
	more := v.reservedSizes()
	for id, size := range more {
		has := max(own[id], cat.reserved[v.CopyID()][id])
		more[id] = layout.WithIndex(size - min(has, size))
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

// reservesNew reports whether a new volume of a pool is reserved. wish is that of its request, or nil.
func (vs *Volumes) reservesNew(pool string, wish *bool) bool {
	if wish != nil {
		return *wish
	}
	return vs.cat.o.Reserver != nil && vs.cat.o.Reserver.ReservesVolumes(pool)
}

// Reserve starts or ends the reservation of a volume's space.
func (vs *Volumes) Reserve(ctx context.Context, name string, reserve bool) (rec *VolumeRecord, err error) {
	set := func(x *metastore.Tx, old *VolumeRecord) (*VolumeRecord, error) {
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
			if err := cmp.Or(vs.cat.Admit(old, OpReserve), vs.cat.requireHold(next)); err != nil {
				return nil, err
			}
		}
		vs.put(x, next)
		return next, nil
	}
	err = vs.Holding(ctx, func() (err error) {
		rec, err = vs.change(ctx, name, set)
		return err
	})
	return rec, err
}

// addReserving is add for a volume that may have to be reserved. The change must run within Holding.
func (vs *Volumes) addReserving(x *metastore.Tx, rec *VolumeRecord, reserve bool) error {
	if reserve {
		rec.ReservedSize = rec.Size
		if err := cmp.Or(vs.checkOvercommit(rec.Pool, rec.Size), vs.cat.requireHold(rec)); err != nil {
			return err
		}
	}
	return vs.add(x, rec)
}

// Undelete brings a volume back from the trash. which is its name, id or naa:HEX, and as is its new name or empty. A reserved
// volume returns thin if its space is gone, because its data matters more.
func (t *Trash) Undelete(ctx context.Context, which, as, request string) (rec *VolumeRecord, err error) {
	unheld := false
	err = t.cat.Volumes.Holding(ctx, func() (err error) {
		rec, err = t.undelete(ctx, which, as, request, false)
		unheld = errors.As(err, new(unheldError)) || errors.Is(err, ErrReserveLevel)
		return err
	})
	if unheld && ctx.Err() == nil {
		return t.undelete(ctx, which, as, request, true)
	}
	return rec, err
}

// checkSnapshotSpace is step 1 for a snapshot of some volumes, after which a reserved one needs its whole size again. The caller
// holds the turn, and not the lock.
func (cat *Catalog) checkSnapshotSpace(ids []layout.VolumeID) error {
	cat.w.RLock()
	reserved := cat.reservedOf(ids)
	cat.w.RUnlock()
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
	in := map[layout.CopysetID]uint64{}
	for _, v := range reserved {
		maps.Copy(in, cat.reserved[v.CopyID()])
	}
	cat.w.RUnlock()
	if len(reserved) == 0 {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, confirmMax)
	defer cancel()
	short, err := cat.o.Reserver.ConfirmReserved(bounded, slices.Sorted(maps.Keys(in)))
	if err != nil && bounded.Err() != nil && ctx.Err() == nil {
		err = apierr.New(apierr.Precondition, "a disk has not confirmed the reserved space within %v: see ashlar cluster status", confirmMax)
	}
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

// reservedOf returns those of some volumes that are reserved, or have a hold. The caller holds the lock.
func (cat *Catalog) reservedOf(ids []layout.VolumeID) (reserved []*VolumeRecord) {
	for _, id := range ids {
		if v := cat.Volumes.get(id); v != nil && cat.reserved[v.CopyID()] != nil {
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
