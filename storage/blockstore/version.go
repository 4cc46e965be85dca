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
	// VersionsMax is the most versions that a volume may have in a copyset.
	VersionsMax = extent.VersionsMax
	// SweepLeaves is the number of leaves for one step of History.Sweep that keeps the owner for a few milliseconds.
	SweepLeaves = 1024
)

// History has the versions of a copyset's volumes.
type History struct {
	c *Copyset
}

// History returns the versions of the copyset.
func (c *Copyset) History() History { return History{c} }

// Take makes the volume's present content in this copyset its version n. n is above all earlier versions, dropped ones
// too (ErrRange). The cost does not depend on the volume's size: the version shares the blocks of the content, and later
// writes go elsewhere anyway. The version is durable with the next checkpoint. For the owner.
func (h History) Take(v layout.VolumeID, n uint64) error {
	if err := h.makeRoom(v); err != nil {
		return err
	}
	return h.c.content.TakeVersion(v, n)
}

// makeRoom sweeps dropped versions until the volume can have another one, or has no dropped ones.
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

// Kept returns the volumes that have versions or a base; nil if there is none.
func (h History) Kept() map[layout.VolumeID]Kept { return h.c.content.Kept() }

// Drop ends a version of the volume at once, and leaves its blocks to Sweep. ErrNoVersion when it is not there. The
// store does not keep that a version is dropped. After Open or an image a version that was not swept is there again,
// with any content, and the owner has to drop it again. The owner drops no version that is a base. For the owner.
func (h History) Drop(v layout.VolumeID, n uint64) error { return h.c.content.DropVersion(v, n) }

// Unswept returns the volumes that have dropped versions, ascending.
func (h History) Unswept() []layout.VolumeID { return h.c.content.Unswept() }

// Sweep does one step of the deletion of a volume's dropped versions, in which it looks at about so many leaves. It
// frees the blocks that neither the content nor another version has. For the owner.
func (h History) Sweep(v layout.VolumeID, leaves int) error {
	if err := h.c.s.ready(); err != nil {
		return err
	}
	return h.c.content.SweepVersions(v, leaves)
}

// Read is Copyset.Read of a version of the chunk's volume; ErrNoVersion when it is not there, or was dropped meanwhile.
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
	if err := h.c.s.file.ReadSpan(h.c.ID(), ch, sp, ents, dst); err != nil {
		if damaged := new(ChecksumError); errors.As(err, &damaged) {
			damaged.Version = n
		}
		return crcs, err
	}
	from, whole := sp.WholeBlocks()
	return appendCRCs(crcs, ents[from:from+whole]), nil
}

// Repair is Copyset.Repair of a block as version n has it. It writes the right bytes in place, for all owners of the
// block; Move then takes it off a sector that may stay bad. ErrNoVersion when the version is gone. Any goroutine may call it.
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
