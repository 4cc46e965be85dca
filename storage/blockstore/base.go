package blockstore

import (
	"cmp"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Rebase replaces the content of a volume with that of base, or with nothing. On a new volume this creates a clone; on
// an existing one it is a rollback. The cost does not depend on the size of either. The volume keeps its versions. The
// old content becomes the dropped version n, which must be valid for Take and greater than the base's version. Rebase
// returns ErrNoVersion if the base does not exist. The owner must keep the base as long as any content or version
// inherits from it. Owner only.
func (h History) Rebase(v layout.VolumeID, n uint64, base layout.Base) error {
	if err := h.makeRoom(v); err != nil {
		return err
	}
	return h.c.content.Rebase(v, n, base)
}

// Detach removes the base of a volume's content. Blocks that are still inherited become zeroes, unless the bases end in
// a lost base: that one stays. Earlier versions keep their bases. Owner only.
func (h History) Detach(v layout.VolumeID) { h.c.content.Detach(v) }

// Fill copies the inherited blocks of a range into the volume itself. The content does not change, even after an error,
// which may leave only some blocks copied. Lost blocks are skipped. off and length must be multiples of the block size. Owner only.
func (h History) Fill(ch layout.ChunkID, off, length uint32) error {
	return h.FillSince(ch, off, length, 0)
}

// FillSince is Fill for a volume whose base has not changed since an applied index, which becomes the date of the copies.
func (h History) FillSince(ch layout.ChunkID, off, length uint32, since uint64) error {
	if length == 0 || (off|length)%layout.BlockSize != 0 || uint64(off)+uint64(length) > extent.ChunkMax {
		return fmt.Errorf("%w: %d bytes at %d", ErrRange, length, off)
	}
	var buf []byte
	var crcs []uint32
	for first, end := off/layout.BlockSize, off/layout.BlockSize+length/layout.BlockSize; first < end; {
		n := min(end-first, extent.LeafBlocks-first%extent.LeafBlocks)
		mask, err := h.inherited(ch, first, n)
		for err == nil && mask != 0 {
			if buf == nil {
				buf = make([]byte, extent.LeafBlocks*layout.BlockSize)
			}
			var i, k uint32
			i, k, mask = firstRun(mask)
			at := (first + i) * layout.BlockSize
			p := buf[:k*layout.BlockSize]
			if crcs, err = h.c.Read(ch, at, p, crcs[:0]); err == nil {
				err = h.c.write(ch, at, p, crcs, origin{inheritedSince: since})
			}
		}
		if err == nil {
			err = h.fillZeroes(ch, first, n)
		}
		first += n
		if err != nil {
			return err
		}
	}
	return nil
}

// Bases returns the bases of version n of a volume, or of its current content if n is 0, nearest first. For a caller
// other than the owner, the result may be outdated.
func (h History) Bases(v layout.VolumeID, n uint64) (all []layout.Base) {
	for b := (layout.Base{Volume: v, Version: cmp.Or(n, extent.Now)}); ; all = append(all, b) {
		live, _ := h.c.content.Versions(b.Volume)
		b = live.BaseOf(b.Version)
		if !b.Is() {
			return all
		}
	}
}

// Inherits reports whether a volume reads the data of a block from its base. Owner only.
func (h History) Inherits(ch layout.ChunkID, block uint32) (bool, error) {
	mask, err := h.inherited(ch, block, 1)
	return mask != 0, err
}

// inherited returns a mask of the allocated blocks that a volume reads from its base, among n blocks of one leaf. Bit 0
// is block first. Owner only.
func (h History) inherited(ch layout.ChunkID, first, n uint32) (mask uint64, err error) {
	var ents [extent.LeafBlocks]extent.Entry
	slot, err := h.c.content.Lookup(ch, first, ents[:n])
	if err != nil {
		return 0, err
	}
	h.c.content.Unpin(slot)
	for i, e := range ents[:n] {
		if e.Addr != 0 {
			mask |= 1 << i
		}
	}
	own, at, slot, err := h.c.content.Peek(ch, first/extent.LeafBlocks)
	if own == nil {
		return mask, err
	}
	h.c.content.Unpin(slot)
	if at == first/extent.LeafBlocks {
		mask &^= own.Allocated >> (first % extent.LeafBlocks)
	}
	return mask, nil
}
