package blockstore

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Move writes a block of version n to a new address in the data file, for all versions and clones that share it. A
// repair uses it to get off a permanently bad sector. data is the block from a peer; Move returns *ChecksumError if it
// does not match the block's checksum. As with defragmentation, the content does not change, and the next checkpoint
// makes the new address durable. After an error nothing has changed. Owner only.
func (h History) Move(n uint64, ch layout.ChunkID, off uint32, data []byte) error {
	if off%layout.BlockSize != 0 || len(data) != layout.BlockSize {
		return fmt.Errorf("%w: %d bytes at %d", ErrRange, len(data), off)
	}
	block := off / layout.BlockSize
	var ent [1]extent.Entry
	slot, err := h.c.content.LookupVersion(n, ch, block, ent[:])
	if err != nil {
		return err
	}
	defer h.c.content.Unpin(slot)
	switch {
	case ent[0].Addr == 0:
		return nil
	case extent.Checksum(data) != ent[0].CRC:
		return &ChecksumError{Copyset: h.c.ID(), Chunk: ch, Block: block, Version: n}
	}
	return h.move(n, ch, block, ent[0].Addr, data)
}

// move is Move for the block at from, which version n has or inherits. Version 0 is the current content.
func (h History) move(n uint64, ch layout.ChunkID, block uint32, from Addr, data []byte) error {
	s := h.c.s
	if err := s.ready(); err != nil {
		return err
	}
	runs, err := s.allocate(1, nil)
	if err != nil {
		return err
	}
	moves := []extent.Move{{Block: block, From: extent.Entry{Addr: from}, To: runs[0].Start}}
	moved := []bool{false}
	err = s.file.Write(runs[0].Start, data)
	for _, owner := range append([]layout.Base{{Volume: ch.Volume}}, h.Bases(ch.Volume, n)...) {
		if err == nil && !moved[0] {
			moved, err = h.c.content.Relocate(layout.ChunkID{Volume: owner.Volume, Index: ch.Index}, moves)
		}
	}
	if !moved[0] {
		s.file.Unallocate(runs)
	}
	return err
}
