package blockstore

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fewRuns is the number of runs up to which a write does not allocate.
const fewRuns = 4

// Write writes data at off. off and len(data) must be multiples of 512 bytes. Readers see either all of the write or
// none of it. data is borrowed until Write returns. Owner only.
//
// crcs holds the CRC32C of each fully covered block, in order. They are trusted, because they were verified when the
// data arrived from the network. If crcs is nil, Write computes them. A partly covered block is read, verified
// (*ChecksumError) and merged, and gets a new checksum.
//
// A small write (Options.DeferBelow) stays in memory until the next checkpoint, so only larger writes can fail because
// the file is not writable. After any error (ErrNoSpace, *IOError, *PoisonedError, ErrRange, ErrLost) nothing has changed.
func (c *Copyset) Write(ch layout.ChunkID, off uint32, data []byte, crcs []uint32) error {
	return c.write(ch, off, data, crcs, origin{})
}

// origin says where the data of a write comes from. It is zero for new data.
type origin struct {
	// repair is set for a good copy of the block that is replaced.
	repair bool
	// inheritedSince, unless 0, is an index from which the volume has inherited the data.
	inheritedSince uint64
}

// write is Write. With repair, data is a good copy of one block, which keeps its date.
func (c *Copyset) write(ch layout.ChunkID, off uint32, data []byte, crcs []uint32, from origin) error {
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
	deferred := len(data) < c.s.opts.DeferBelow && c.s.canDefer()
	if deferred {
		c.deferSpan(sp, runs, data, &e)
	} else if err := c.s.file.WriteSpan(sp, runs, data, &e); err != nil {
		c.s.file.Unallocate(runs)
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
	switch {
	case from.repair:
		err = c.content.RemapRepaired(ch, sp.First, ents, deferred)
	case from.inheritedSince != 0:
		err = c.content.RemapFilled(ch, sp.First, sp.N, ents, deferred, from.inheritedSince)
	default:
		err = c.content.Remap(ch, sp.First, sp.N, ents, deferred)
	}
	if err != nil {
		c.s.file.Unallocate(runs)
	}
	return err
}

// canDefer reports whether another write may be deferred, and asks for a checkpoint when deferred writes use too much
// memory.
func (s *Store) canDefer() bool {
	have := s.file.Deferred()
	if have >= s.opts.DeferredBytes+s.pressureShift.Load() {
		wait.Signal(s.pressure)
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

// allocate allocates n blocks. If there are too few, it reclaims freed blocks and retries.
func (s *Store) allocate(n uint32, runs []extent.Run) ([]extent.Run, error) {
	out, err := s.file.Allocate(n, runs)
	if errors.Is(err, ErrNoSpace) {
		s.reclaim()
		out, err = s.file.Allocate(n, runs)
	}
	return out, err
}

// putEdges returns the buffers of e to the pool.
func (s *Store) putEdges(e *extent.Edges) {
	if e.Head != nil {
		s.putBlock(e.Head)
	}
	if e.Tail != nil {
		s.putBlock(e.Tail)
	}
}

// merge fills e with the partial blocks at the ends of the span. It reads and verifies their current bytes, and
// replaces the covered part with data.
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
	if ent[0].Lost {
		return nil, 0, ErrLost
	}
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

// Repair replaces a damaged block with data, the same block from a peer. If data does not match the block's checksum,
// it changes nothing and returns *ChecksumError. An unallocated block stays unallocated. off must be a multiple of the
// block size. Owner only.
//
// Other versions of the block may have the same checksum, so the caller must know that data is the right one (Instance).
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
	// The raft log or an image may also reference the damaged block, so repair it in place too. If that write fails,
	// they keep the damaged block.
	inPlace := c.s.file.Write(ent[0].Addr, data)
	if !inherited {
		return c.write(ch, off, data, []uint32{crc}, origin{repair: true})
	}
	// Giving the volume its own copy would make this replica differ from the others. On a full disk the block stays
	// where it is.
	if err := c.History().move(0, ch, block, ent[0].Addr, data); err != nil && inPlace != nil {
		return err
	}
	return nil
}
