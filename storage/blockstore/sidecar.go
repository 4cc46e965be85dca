package blockstore

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Locations in the data file, which the raft log stores.
type (
	// Addr is the number of a block in the data file.
	Addr = extent.Addr
	// Blocks is a run of blocks of the data file.
	Blocks = extent.Run
)

// StoreBlocks writes data, which must be whole blocks, to newly allocated blocks that belong to a raft log entry until
// ReleaseBlocks. SyncBlocks makes them durable. After an error (ErrNoSpace, *IOError, *PoisonedError, ErrRange) nothing
// has changed. data is borrowed.
func (s *Store) StoreBlocks(data []byte) ([]Blocks, error) {
	all, err := s.StoreSeveral([][]byte{data})
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// StoreSeveral is like StoreBlocks for several entries, whose writes are in flight together. After an error none is
// stored.
func (s *Store) StoreSeveral(entries [][]byte) (all [][]Blocks, err error) {
	if err := s.ready(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			for _, runs := range all {
				s.file.Unallocate(runs)
			}
			all = nil
		}
	}()
	for _, data := range entries {
		if len(data) == 0 || len(data)%layout.BlockSize != 0 || int64(len(data)) > extent.ChunkMax {
			return all, fmt.Errorf("%w: %d bytes", ErrRange, len(data))
		}
		runs, err := s.allocate(uint32(len(data)/layout.BlockSize), nil)
		if err != nil {
			return all, err
		}
		all = append(all, runs)
	}
	if err = s.file.WriteSeveral(all, entries); err != nil {
		return all, err
	}
	for _, runs := range all {
		s.file.Log(runs)
	}
	return all, nil
}

// SyncBlocks makes the blocks that StoreBlocks wrote durable. A failure poisons the store.
func (s *Store) SyncBlocks() error {
	if err := s.ready(); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return s.poison.Set(err)
	}
	return nil
}

// LoadBlocks reads the blocks of a raft log entry. It does not verify them, because the log has the checksum.
func (s *Store) LoadBlocks(runs []Blocks, data []byte) error {
	if extent.CountBlocks(runs)*layout.BlockSize > uint64(len(data)) {
		return fmt.Errorf("%w: %d bytes", ErrRange, len(data))
	}
	if err := s.file.ReadRuns(runs, data); err != nil {
		return &IOError{Op: "read", Err: err}
	}
	return nil
}

// HoldBlocks declares the blocks that a raft log entry holds. It must be called after Open and before any other method.
// It panics if blocks may already have been allocated by a write, or classified as holes by Usage. It returns
// *CorruptError if the blocks cannot be the entry's, which means that the log and the store do not belong together.
func (s *Store) HoldBlocks(runs []Blocks) error {
	if !s.file.Hold(runs) {
		return &CorruptError{What: "a log entry has blocks that are outside the data file or belong to another entry"}
	}
	return nil
}

// ReleaseBlocks releases the blocks of a raft log entry whose removal is durable. Blocks that the content does not
// reference, and that no checkpoint, reader or image holds, become free.
func (s *Store) ReleaseBlocks(runs []Blocks) { s.file.Unlog(runs) }

// Adopt is like Write for whole blocks whose data is already in the file: StoreBlocks wrote it to runs, in order, and
// the log entry still exists. Nothing is copied. If the log is not the blocks' only owner, Adopt falls back to Write.
// Owner only.
func (c *Copyset) Adopt(ch layout.ChunkID, off uint32, data []byte, crcs []uint32, runs []Blocks) error {
	sp, err := extent.NewSpan(off, len(data))
	if err != nil {
		return err
	}
	if _, whole := sp.WholeBlocks(); whole != sp.N || extent.CountBlocks(runs) != uint64(sp.N) || crcs != nil && len(crcs) != int(sp.N) {
		return fmt.Errorf("%w: %d bytes at %d in %d blocks with %d checksums", ErrRange, len(data), off, extent.CountBlocks(runs), len(crcs))
	}
	if err := c.s.ready(); err != nil {
		return err
	}
	if !c.s.file.Adopt(runs) {
		return c.Write(ch, off, data, crcs)
	}
	ents := make([]extent.Entry, 0, sp.N)
	var none extent.Edges
	for _, r := range runs {
		for k := range r.N {
			i := uint32(len(ents))
			ents = append(ents, extent.Entry{Addr: r.Start + extent.Addr(k), CRC: sp.CRC(i, data, crcs, &none)})
		}
	}
	if err := c.content.Remap(ch, sp.First, sp.N, ents, false); err != nil {
		c.s.file.Disown(runs)
		return err
	}
	return nil
}
