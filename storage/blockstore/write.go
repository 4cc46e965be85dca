package blockstore

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fewRuns is the number of runs up to which a write needs no memory from the heap.
const fewRuns = 4

// Write writes data at off, both multiples of 512 bytes. crcs holds the CRC32C of each block that lies wholly in the
// range, in order, and is trusted: it was verified where the data came from the network. nil crcs are computed here. A
// block that is only partly in the range is read, verified (*ChecksumError), merged and gets a new checksum. Readers
// see all or nothing of it. A small write (Options.DeferBelow) goes to memory and to the file at the next checkpoint;
// so only larger writes meet a file that can not be written. On any error (ErrNoSpace, *IOError, *PoisonedError,
// ErrRange) nothing is changed. data is borrowed until Write returns. For the owner.
func (c *Copyset) Write(ch layout.ChunkID, off uint32, data []byte, crcs []uint32) error {
	sp, err := extent.NewSpan(off, len(data))
	if err != nil {
		return err
	}
	_, whole := sp.WholeBlocks()
	if crcs != nil && len(crcs) != int(whole) {
		return fmt.Errorf("%w: %d checksums of %d whole blocks", ErrRange, len(crcs), whole)
	}
	if err := c.s.ready(); err != nil {
		return err
	}
	var e extent.Edges
	defer c.s.putEdges(&e)
	if err := c.merge(ch, sp, data, &e); err != nil {
		return err
	}
	var fewR [fewRuns]extent.Run
	runs, err := c.s.allocate(sp.N, fewR[:0])
	if err != nil {
		return err
	}
	late := len(data) < c.s.opts.DeferBelow && c.s.defers()
	if late {
		c.deferSpan(sp, runs, data, &e)
	} else if err := c.s.file.WriteSpan(sp, runs, data, &e); err != nil {
		c.s.file.TakeBack(runs)
		return err
	}
	var fewE [fewBlocks]extent.Entry
	ents := fewE[:0]
	if sp.N > fewBlocks {
		p := c.s.entries.Get().(*[]extent.Entry)
		defer c.s.entries.Put(p)
		if cap(*p) < int(sp.N) {
			*p = make([]extent.Entry, 0, sp.N)
		}
		ents = (*p)[:0]
	}
	for _, r := range runs {
		for k := range r.N {
			i := uint32(len(ents))
			ents = append(ents, extent.Entry{Addr: r.Start + extent.Addr(k), CRC: sp.CRC(i, data, crcs, &e)})
		}
	}
	if err := c.content.Remap(ch, sp.First, sp.N, ents, late); err != nil {
		c.s.file.TakeBack(runs)
		return err
	}
	return nil
}

// defers reports whether there is room for another deferred write, and asks for a checkpoint when there is little.
func (s *Store) defers() bool {
	have := s.file.Deferred()
	if have >= s.opts.DeferredBytes {
		select {
		case s.pressure <- struct{}{}:
		default:
		}
	}
	return have < 2*s.opts.DeferredBytes
}

// deferSpan keeps the blocks of a span for the next checkpoint, which writes them to the runs.
func (c *Copyset) deferSpan(sp extent.Span, runs []extent.Run, data []byte, e *extent.Edges) {
	seq := c.content.Seq()
	i := uint32(0)
	for _, r := range runs {
		for k := range extent.Addr(r.N) {
			c.s.file.Defer(r.Start+k, sp.Block(i, data, e), seq)
			i++
		}
	}
}

// allocate takes n blocks. If there are too few, it first reclaims freed blocks.
func (s *Store) allocate(n uint32, runs []extent.Run) ([]extent.Run, error) {
	out, err := s.file.Allocate(n, runs)
	if errors.Is(err, ErrNoSpace) {
		s.reclaim()
		out, err = s.file.Allocate(n, runs)
	}
	return out, err
}

// putEdges gives the buffers of e back.
func (s *Store) putEdges(e *extent.Edges) {
	if e.Head != nil {
		s.putBlock(e.Head)
	}
	if e.Tail != nil {
		s.putBlock(e.Tail)
	}
}

// merge fills e with the partial blocks at the ends of the span. It reads and verifies their present bytes, and
// replaces the part in the range by data.
func (c *Copyset) merge(ch layout.ChunkID, sp extent.Span, data []byte, e *extent.Edges) (err error) {
	if !sp.Whole(0) {
		e.Head, e.HeadCRC, err = c.mergeBlock(ch, sp, 0, data)
	}
	if err == nil && sp.N > 1 && !sp.Whole(sp.N-1) {
		e.Tail, e.TailCRC, err = c.mergeBlock(ch, sp, sp.N-1, data)
	}
	return err
}

func (c *Copyset) mergeBlock(ch layout.ChunkID, sp extent.Span, i uint32, data []byte) (*[layout.BlockSize]byte, uint32, error) {
	var ent [1]extent.Entry
	slot, err := c.content.Lookup(ch, sp.First+i, ent[:])
	if err != nil {
		return nil, 0, err
	}
	defer c.content.Unpin(slot)
	b := c.s.fullBlock()
	if ent[0].Addr == 0 {
		clear(b[:])
	} else if err := c.s.file.ReadVerified(c.ID(), ch, sp.First+i, ent[:], b[:]); err != nil {
		c.s.putBlock(b)
		return nil, 0, err
	}
	from, to := sp.Part(i)
	at := sp.At(i)
	copy(b[from:to], data[at:at+int(to-from)])
	return b, extent.Checksum(b[:]), nil
}

// Repair replaces a damaged block by data, the same block from a peer. If data does not fit the block's checksum, it
// changes nothing and returns *ChecksumError. A block that is not allocated stays so. off is a multiple of the block
// size. For the owner.
func (c *Copyset) Repair(ch layout.ChunkID, off uint32, data []byte) error {
	if off%layout.BlockSize != 0 || len(data) != layout.BlockSize {
		return fmt.Errorf("%w: %d bytes at %d", ErrRange, len(data), off)
	}
	block := off / layout.BlockSize
	var ent [1]extent.Entry
	slot, err := c.content.Lookup(ch, block, ent[:])
	if err != nil {
		return err
	}
	defer c.content.Unpin(slot)
	if ent[0].Addr == 0 {
		return nil
	}
	crc := extent.Checksum(data)
	if crc != ent[0].CRC {
		return &ChecksumError{Copyset: c.ID(), Chunk: ch, Block: block}
	}
	inherited, err := c.History().Inherits(ch, block)
	if err != nil {
		return err
	}
	// The raft log or an image may have the damaged block too, so it gets the right bytes. If the disk refuses, they go
	// without.
	inPlace := c.s.file.Write(ent[0].Addr, data)
	if !inherited {
		return c.Write(ch, off, data, []uint32{crc})
	}
	// A copy of its own would make this replica differ from the others. On a full disk the block stays where it is.
	if err := c.History().move(0, ch, block, ent[0].Addr, data); err != nil && inPlace != nil {
		return err
	}
	return nil
}
