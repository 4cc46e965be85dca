package catalog

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// holdsMax bounds the holds of one call for one volume. It needs another only if the volume has changed meanwhile.
const holdsMax = 3

// spaceHold is a reservation that the disks enforce before any record has it. It exists only in memory, so it ends with its
// call or with the term, and nothing has to be undone. The Writer's lock guards it.
type spaceHold struct {
	// volume is the record that the call wants to store.
	volume    *VolumeRecord
	confirmed bool
	// unborn means that no record has had the volume's id yet.
	unborn bool
}

// unheldError ends an attempt of a change whose space the disks have yet to confirm.
type unheldError struct{ volume *VolumeRecord }

func (unheldError) Error() string { return "the disks have yet to confirm the reserved space" }

// Holding calls change, which may reserve space, and calls it again when the disks keep that space.
func (vs *Volumes) Holding(ctx context.Context, change func() error) error {
	var holds []*spaceHold
	attempts := map[string]int{}
	defer func() { vs.cat.release(holds) }()
	for {
		err := change()
		unheld, ok := errors.AsType[unheldError](err)
		if !ok {
			return err
		}
		attempts[unheld.volume.Name]++
		if attempts[unheld.volume.Name] > holdsMax {
			return apierr.New(apierr.Precondition, "volume %q keeps changing while its space is being reserved: try again", unheld.volume.Name)
		}
		h := &spaceHold{volume: unheld.volume, unborn: unheld.volume.ID == 0}
		holds = append(holds, h)
		if err := vs.cat.hold(ctx, h); err != nil {
			return err
		}
	}
}

// hold takes steps 1 and 2.
func (cat *Catalog) hold(ctx context.Context, h *spaceHold) error {
	own := cat.ownBlocks(ctx, h.volume)
	err := cat.w.Update(metastore.Bookkeeping(ctx), func(x *metastore.Tx) error {
		if h.unborn {
			h.volume.ID = cat.Volumes.newID(x)
		}
		cat.w.RLock()
		defer cat.w.RUnlock()
		x.Apply(func() {
			cat.holds = append(cat.holds, h)
			cat.tellDisks(h.volume.CopyID(), cat.Volumes.any(h.volume.ID))
		})
		return cat.checkReservable(h.volume, own)
	})
	if err != nil {
		return err
	}
	short, err := cat.o.Reserver.ConfirmReserved(ctx, slices.Sorted(maps.Keys(h.volume.reservedSizes())))
	if err = errors.Join(err, errNotReserved(h.volume, short)); err != nil {
		return err
	}
	cat.w.Lock()
	defer cat.w.Unlock()
	h.confirmed = true
	return nil
}

// ownBlocks returns the bytes in each copyset that only the content of a volume has. The disks report that only once it is reserved.
func (cat *Catalog) ownBlocks(ctx context.Context, v *VolumeRecord) map[layout.CopysetID]uint64 {
	if v.ID == 0 {
		return nil
	}
	own := cat.o.Reserver.Own(v.CopyID(), v.copysets())
	content, _ := cat.o.Space.Stored(v.CopyID(), v.copysets())
	cat.w.RLock()
	stored := &StoredCopy{ID: v.CopyID(), Record: v, Snapshots: cat.Snapshots.Existing(v.ID)}
	versioned := len(stored.Snapshots)+cat.Snapshots.Summary(v.ID).Bases > 0
	known := cat.reserved[v.CopyID()] != nil
	cat.w.RUnlock()
	if known || !versioned || content == 0 {
		return own
	}

	count := cat.Count(ctx, stored)
	if count == nil {
		return nil
	}
	unshared := count.Freed(func(version uint64) bool { return version == snapshots.Content }, content)
	for id, bytes := range own {
		own[id] = uint64(float64(bytes) * float64(unshared) / float64(content))
	}
	return own
}

// release ends some holds.
func (cat *Catalog) release(holds []*spaceHold) {
	if len(holds) == 0 {
		return
	}
	cat.w.Lock()
	defer cat.w.Unlock()
	cat.holds = slices.DeleteFunc(cat.holds, func(h *spaceHold) bool { return slices.Contains(holds, h) })
	for _, h := range holds {
		cat.tellDisks(h.volume.CopyID(), cat.Volumes.any(h.volume.ID))
	}
}

// heldFor returns the record of the latest confirmed hold for a volume, or nil. A volume without an id is matched by its name. The
// caller holds the turn.
func (cat *Catalog) heldFor(v *VolumeRecord) *VolumeRecord {
	cat.w.RLock()
	defer cat.w.RUnlock()
	for _, h := range slices.Backward(cat.holds) {
		same := h.volume.ID == v.ID || v.ID == 0 && h.unborn && h.volume.Name == v.Name
		if h.confirmed && same && h.volume.Pool == v.Pool && h.volume.ChunkSize == v.ChunkSize {
			return h.volume
		}
	}
	return nil
}

// heldCopysets returns the copysets that a hold has for a new range of a volume, or nil. The caller holds the turn.
func (cat *Catalog) heldCopysets(v *VolumeRecord, added layout.Range) []layout.CopysetID {
	held := cat.heldFor(v)
	if held == nil {
		return nil
	}
	if last := held.Ranges[len(held.Ranges)-1]; last.First == added.First && last.Chunks == added.Chunks {
		return last.Copysets
	}
	return nil
}

// requireHold returns an error for Holding unless the disks have confirmed the space of a record. A new volume gets the id of
// its hold. The caller holds the turn.
func (cat *Catalog) requireHold(v *VolumeRecord) error {
	if cat.o.Reserver == nil {
		return ErrReserveLevel
	}
	held := cat.heldFor(v)
	kept := held.reservedSizes()
	for id, size := range v.reservedSizes() {
		if kept[id] < size || v.ID != 0 && held.CopyID() != v.CopyID() {
			return unheldError{new(*v)}
		}
	}
	v.ID = held.ID
	return nil
}

// followReserved tells the disks about a change of a volume's record. old may be nil. The caller holds the lock.
func (cat *Catalog) followReserved(old, v *VolumeRecord) {
	for _, h := range cat.holds {
		h.unborn = h.unborn && h.volume.ID != v.ID
	}
	if old != nil && old.CopyID() != v.CopyID() {
		cat.tellDisks(old.CopyID(), nil)
	}
	cat.tellDisks(v.CopyID(), v)
}

// tellDisks passes on what a record and the holds reserve for a copy. v may be nil. The caller holds the lock.
func (cat *Catalog) tellDisks(copyID layout.VolumeID, v *VolumeRecord) {
	if cat.o.Reserver == nil {
		return
	}
	var sizes map[layout.CopysetID]uint64
	add := func(v *VolumeRecord) {
		if v == nil || v.CopyID() != copyID {
			return
		}
		for id, size := range v.reservedSizes() {
			if sizes == nil {
				sizes = map[layout.CopysetID]uint64{}
			}
			sizes[id] = max(sizes[id], size)
		}
	}
	add(v)
	for _, h := range cat.holds {
		add(h.volume)
	}
	if maps.Equal(sizes, cat.reserved[copyID]) {
		return
	}
	cat.o.Reserver.Reserve(copyID, cat.reserved[copyID], sizes)
	cat.reserved[copyID] = sizes
	if sizes == nil {
		delete(cat.reserved, copyID)
	}
}
