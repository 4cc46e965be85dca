package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// VersionsMax is the maximum number of versions of a volume in a copyset.
	VersionsMax = extent.VersionsMax
	// SweepLeaves is a step size for History.Sweep that occupies the owner for a few milliseconds.
	SweepLeaves = 1024
)

// History manages the versions of a copyset's volumes.
type History struct {
	c *Copyset
}

// History returns the versions of the copyset.
func (c *Copyset) History() History { return History{c} }

// Take records the volume's current content in this copyset as version n. It returns ErrRange unless n is greater than
// all earlier versions, including dropped ones. The cost does not depend on the volume's size: the version shares the
// content's blocks, and later writes go to new blocks anyway. The version becomes durable with the next checkpoint.
// Owner only.
func (h History) Take(v layout.VolumeID, n uint64) error {
	if err := h.makeRoom(v); err != nil {
		return err
	}
	return h.c.content.TakeVersion(v, n)
}

// makeRoom sweeps dropped versions until the volume can take another version or has no dropped ones left.
func (h History) makeRoom(v layout.VolumeID) error {
	for {
		if live, all := h.c.content.Versions(v); len(live.Numbers) == len(all.Numbers) || len(all.Numbers) < VersionsMax {
			return h.c.s.ready()
		}
		if err := h.Sweep(v, SweepLeaves); err != nil {
			return err
		}
	}
}

// Of returns the versions of the volume that are not dropped, ascending.
func (h History) Of(v layout.VolumeID) []uint64 {
	live, _ := h.c.content.Versions(v)
	return slices.Clone(live.Numbers)
}

// Kept describes the versions of a volume.
type Kept = content.Kept

// Kept returns the volumes that have versions or a base, or nil if there are none.
func (h History) Kept() map[layout.VolumeID]Kept { return h.c.content.Kept() }

// Drop immediately drops a version of the volume, and leaves its blocks to Sweep. It returns ErrNoVersion if the
// version does not exist. The drop is not persisted: after Open or an installed image, a version that was not
// completely swept reappears with undefined content, and the owner must drop it again. The owner must not drop a
// version that is a base. Owner only.
func (h History) Drop(v layout.VolumeID, n uint64) error { return h.c.content.DropVersion(v, n) }

// Unswept returns the volumes that have dropped versions, ascending.
func (h History) Unswept() []layout.VolumeID { return h.c.content.Unswept() }

// Sweep performs one step of deleting a volume's dropped versions, visiting about the given number of leaves. It frees
// the blocks that neither the current content nor another version references. Owner only.
func (h History) Sweep(v layout.VolumeID, leaves int) error {
	if err := h.c.s.ready(); err != nil {
		return err
	}
	return h.c.content.SweepVersions(v, leaves)
}

// Unlisted returns the volumes whose change lists are not complete, ascending. Their versions were taken by an earlier
// release. Until ListChanges has completed the lists, sweeps and comparisons visit all leaves of such a volume.
func (h History) Unlisted() []layout.VolumeID { return h.c.content.Unlisted() }

// ListChanges performs one step of completing a volume's change lists, visiting about the given number of leaves. After
// Open, an incomplete pass starts over. Owner only.
func (h History) ListChanges(v layout.VolumeID, leaves int) error {
	if err := h.c.s.ready(); err != nil {
		return err
	}
	return h.c.content.ListChanges(v, leaves)
}

// Read is like Copyset.Read for version n of the chunk's volume. It returns ErrNoVersion if the version does not exist
// or is dropped concurrently. Whole blocks bypass the page cache.
func (h History) Read(n uint64, ch layout.ChunkID, off uint32, dst []byte, crcs []uint32) ([]uint32, error) {
	sp, err := extent.NewSpan(off, len(dst))
	if err != nil {
		return crcs, err
	}
	ents := make([]extent.Entry, sp.N)
	slot, err := h.c.content.LookupVersion(n, ch, sp.First, ents)
	if err != nil {
		return crcs, err
	}
	defer h.c.content.Unpin(slot)
	if err := checkLost(ents); err != nil {
		return crcs, err
	}
	if err := h.c.s.file.ReadSpanOnce(h.c.ID(), ch, sp, ents, dst); err != nil {
		if damaged := new(ChecksumError); errors.As(err, &damaged) {
			damaged.Version = n
		}
		return crcs, err
	}
	from, whole := sp.WholeBlocks()
	return appendCRCs(crcs, ents[from:from+whole]), nil
}

// AllHolders reports where a volume has a block with the given checksum: whether in its current content, and in which
// versions, the newest first. Data that was written twice has two addresses. Of consecutive versions that share one,
// only the newest and the oldest are listed. Their data may differ in spite of the checksum; Instances can tell.
func (h History) AllHolders(ch layout.ChunkID, block, crc uint32) (current bool, versions []uint64, err error) {
	var ent [1]extent.Entry
	slot, err := h.c.content.Lookup(ch, block, ent[:])
	if err != nil {
		return false, nil, err
	}
	h.c.content.Unpin(slot)
	current = ent[0].Addr != 0 && ent[0].CRC == crc

	var previous, beforePrevious Addr
	for _, n := range slices.Backward(h.Of(ch.Volume)) {
		slot, err := h.c.content.LookupVersion(n, ch, block, ent[:])
		if errors.Is(err, ErrNoVersion) { // dropped meanwhile
			continue
		}
		if err != nil {
			return false, nil, err
		}
		h.c.content.Unpin(slot)

		at := ent[0].Addr
		switch {
		case at == 0 || ent[0].CRC != crc:
			at = 0
		case at == previous && at == beforePrevious:
			versions[len(versions)-1] = n
		default:
			versions = append(versions, n)
		}
		previous, beforePrevious = at, previous
	}
	return current, versions, nil
}

// Repair is like Copyset.Repair for a block of version n. It writes the correct bytes in place, for all owners of the
// block; Move can then take the block off a sector that may stay bad. It returns ErrNoVersion if the version no longer
// exists. Any goroutine may call it.
func (h History) Repair(n uint64, ch layout.ChunkID, off uint32, data []byte) error {
	if off%layout.BlockSize != 0 || len(data) != layout.BlockSize {
		return fmt.Errorf("%w: %d bytes at %d", ErrRange, len(data), off)
	}
	block := off / layout.BlockSize
	var ent [1]extent.Entry
	slot, err := h.c.content.LookupVersion(n, ch, block, ent[:])
	if err != nil {
		return cmp.Or(h.c.s.ready(), err)
	}
	defer h.c.content.Unpin(slot)
	if err := h.c.s.ready(); err != nil || ent[0].Addr == 0 {
		return err
	}
	if extent.Checksum(data) != ent[0].CRC {
		return &ChecksumError{Copyset: h.c.ID(), Chunk: ch, Block: block, Version: n}
	}
	return h.c.s.file.Write(ent[0].Addr, data)
}
