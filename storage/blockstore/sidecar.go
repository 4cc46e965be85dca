package blockstore

import (
	"errors"
	"fmt"
	"slices"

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

// StoreBlocks writes data, which must be whole sectors, to newly allocated blocks that belong to a raft log entry until
// ReleaseBlocks. Zeroes fill the last one. SyncBlocks makes them durable. After an error (ErrNoSpace, *IOError,
// *PoisonedError, ErrRange) nothing has changed. data is borrowed.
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
		sp, err := extent.NewSpan(0, len(data))
		if err != nil {
			return all, err
		}
		runs, err := s.allocate(sp.N, nil)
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

// blocksFor returns the number of blocks that n bytes take.
func blocksFor(n int) int { return (n + layout.BlockSize - 1) / layout.BlockSize }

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

// ErrLastBlock means that the partial last block of a raft log entry is unreadable.
var ErrLastBlock = errors.New("the last block is unreadable")

// LoadBlocks reads the blocks of a raft log entry. It does not verify them, because the log has the checksum. After an *IOError, a partial
// last block has been read all the same, unless the error is also ErrLastBlock.
func (s *Store) LoadBlocks(runs []Blocks, data []byte) error {
	if extent.CountBlocks(runs) > uint64(blocksFor(len(data))) {
		return fmt.Errorf("%w: %d bytes", ErrRange, len(data))
	}
	if len(data)%layout.BlockSize != 0 {
		padded := make([]byte, blocksFor(len(data))*layout.BlockSize)
		err := s.LoadBlocks(runs, padded)
		if _, unreadable := errors.AsType[*IOError](err); unreadable {
			last := runs[len(runs)-1]
			if s.file.ReadBlock(last.Start+Addr(last.N-1), padded[len(padded)-layout.BlockSize:]) != nil {
				err = fmt.Errorf("%w: %w", ErrLastBlock, err)
			}
		}
		copy(data, padded)
		return err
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

// Adopt is like Write for data that is already in the file, from its first whole block on: StoreBlocks wrote that to runs,
// in order, and the log entry still exists. Only partial blocks are copied. If the log is not the only owner of the
// others, Adopt falls back to Write. Owner only.
func (c *Copyset) Adopt(ch layout.ChunkID, off uint32, data []byte, crcs []uint32, runs []Blocks) error {
	sp, err := extent.NewSpan(off, len(data))
	if err != nil {
		return err
	}
	first, whole := sp.WholeBlocks()
	if whole == 0 || extent.CountBlocks(runs) != uint64(sp.N-first) || crcs != nil && len(crcs) != int(whole) {
		return fmt.Errorf("%w: %d bytes at %d in %d blocks with %d checksums", ErrRange, len(data), off, extent.CountBlocks(runs), len(crcs))
	}
	if err := c.s.ready(); err != nil {
		return err
	}
	if first+whole < sp.N { // the last block has only the new bytes, and stays the log's
		runs = withoutLastBlock(runs)
	}
	if !c.s.file.Adopt(runs) {
		return c.Write(ch, off, data, crcs)
	}
	err = c.remapAdopted(ch, sp, data, crcs, runs)
	if err != nil {
		c.s.file.Disown(runs)
	}
	return err
}

func withoutLastBlock(runs []Blocks) []Blocks {
	runs = slices.Clone(runs)
	runs[len(runs)-1].N--
	return slices.DeleteFunc(runs, func(r Blocks) bool { return r.N == 0 })
}

// remapAdopted gives a span the adopted blocks and new partial ones, in one step.
func (c *Copyset) remapAdopted(ch layout.ChunkID, sp extent.Span, data []byte, crcs []uint32, adopted []Blocks) error {
	var e extent.Edges
	defer c.s.putEdges(&e)
	if err := c.merge(ch, sp, data, &e); err != nil {
		return err
	}
	deferred := (e.Head != nil || e.Tail != nil) && c.s.opts.DeferBelow > layout.BlockSize && c.s.canDefer()
	head, err := c.storeEdge(e.Head, deferred)
	if err != nil {
		return err
	}
	tail, err := c.storeEdge(e.Tail, deferred)
	if err == nil {
		ents := make([]extent.Entry, 0, sp.N)
		for _, r := range slices.Concat(head, adopted, tail) {
			for k := range r.N {
				ents = append(ents, extent.Entry{Addr: r.Start + extent.Addr(k), CRC: sp.CRC(uint32(len(ents)), data, crcs, &e)})
			}
		}
		err = c.content.Remap(ch, sp.First, sp.N, ents, deferred)
	}
	if err != nil {
		c.s.file.Unallocate(slices.Concat(head, tail))
	}
	return err
}

// storeEdge allocates a block for the data, unless that is nil, and writes or defers it.
func (c *Copyset) storeEdge(data *[layout.BlockSize]byte, deferred bool) ([]Blocks, error) {
	if data == nil {
		return nil, nil
	}
	runs, err := c.s.allocate(1, nil)
	if err != nil {
		return nil, err
	}
	if deferred {
		c.s.file.Defer(runs[0].Start, data[:], c.content.Seq())
		return runs, nil
	}
	if err := c.s.file.Write(runs[0].Start, data[:]); err != nil {
		c.s.file.Unallocate(runs)
		return nil, err
	}
	return runs, nil
}
