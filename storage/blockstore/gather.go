package blockstore

import (
	"fmt"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Small overwrites fragment a chunk in the data file. Defragmentation copies a range of a chunk, called a stretch, to
// contiguous blocks and points the extent map to them:
//
//	Gather, any caller          Exchange, by the owner         a checkpoint
//	pin, read, verify, write ─► is each block still the one ─► the new location is durable;
//	to new blocks               that was copied? move it       only now are the old blocks free
//
// A crash before the checkpoint leaves the index and the blocks that it points to unchanged. The copies have the same
// bytes and checksums, so replicas still compare as equal. A block moves for all versions that share it. It does not
// move if the raft log also holds it, or if it changed since the last checkpoint.

const (
	// stretchLeaves is how much of a chunk is defragmented at a time: 1 MiB, the size of an allocation area.
	stretchLeaves = 4
	stretchBlocks = stretchLeaves * extent.LeafBlocks
	// gatherMin is the minimum number of fragments that copying a stretch must save.
	gatherMin = 8
)

// Scatter describes the fragmentation of a chunk in the data file.
type Scatter struct {
	extent.Fragments
	// Changes differs after each change to the chunk's extent map.
	Changes uint64
}

// Scatter returns the fragmentation of a chunk. It reads extent maps without affecting their cache. A chunk that does
// not exist has no blocks.
func (c *Copyset) Scatter(id layout.ChunkID) (Scatter, error) {
	x := Scatter{Changes: c.content.Changes(id)}
	for leaf := uint32(0); ; leaf++ {
		l, at, slot, err := c.content.Peek(id, leaf)
		if l == nil || err != nil {
			return x, err
		}
		c.content.Unpin(slot)
		leaf = at
		for i, a := range l.Addr {
			if a != 0 {
				x.Add(leaf*extent.LeafBlocks+uint32(i), a)
			}
		}
	}
}

// Gathered is a stretch of a chunk whose blocks were copied for defragmentation. It must be passed to Copyset.Exchange
// or dropped; only the first of these has an effect.
type Gathered struct {
	c     *Copyset
	chunk layout.ChunkID
	ended atomic.Bool
	// from lists the copied blocks in chunk order, and to holds the copies in the same order.
	from []disk.Placed
	to   Blocks
	pins content.Pins
}

// Bytes returns the number of bytes copied.
func (g *Gathered) Bytes() int64 { return int64(len(g.from)) * layout.BlockSize }

// Gather copies the fragmented blocks of a stretch of a chunk to contiguous blocks. The stretch starts at block first,
// a multiple of 256, or is the next one that has blocks. g is nil if the stretch is not fragmented enough, or if there
// is no contiguous free space for it. next is the block at which to continue, or 0 at the end of the chunk. After
// *ChecksumError (a damaged block), *IOError or *PoisonedError, nothing has changed.
func (c *Copyset) Gather(id layout.ChunkID, first uint32) (g *Gathered, next uint32, err error) {
	if err := c.s.ready(); err != nil {
		return nil, 0, err
	}
	g = &Gathered{c: c, chunk: id}
	all, next, err := g.scan(first)
	if err == nil && g.worthCopying(all) {
		err = g.copy()
	} else {
		g.from = nil
	}
	if err != nil || len(g.from) == 0 {
		g.unpin()
		return nil, next, err
	}
	return g, next, nil
}

// scan pins the stretch and returns its blocks. It adds those that can be moved to g.from.
func (g *Gathered) scan(first uint32) (all []disk.Placed, next uint32, err error) {
	c := g.c
	durable := c.content.Durable()
	end := uint32(0) // of the stretch; set when its first leaf is found
	for leaf := first / extent.LeafBlocks; ; leaf++ {
		l, at, slot, err := c.content.Peek(g.chunk, leaf)
		if l == nil || err != nil {
			return all, 0, err
		}
		g.pins[slot]++
		leaf = at
		if end == 0 {
			end = (leaf/stretchLeaves + 1) * stretchLeaves
		}
		if leaf >= end {
			return all, leaf / stretchLeaves * stretchBlocks, nil
		}
		for i, a := range l.Addr {
			if a == 0 {
				continue
			}
			b := disk.Placed{Block: leaf*extent.LeafBlocks + uint32(i), Entry: extent.Entry{Addr: a, CRC: l.CRC[i]}}
			all = append(all, b)
			if l.Seq <= durable && !c.s.file.Logged(a) {
				g.from = append(g.from, b)
			}
		}
	}
}

// worthCopying reports whether copying would at least halve the number of fragments and save at least gatherMin.
func (g *Gathered) worthCopying(all []disk.Placed) bool {
	const elsewhere = Addr(1) << 60
	var now, then extent.Fragments
	moved := 0
	for _, b := range all {
		now.Add(b.Block, b.Addr)
		at := b.Addr
		if moved < len(g.from) && g.from[moved].Block == b.Block {
			at = elsewhere + Addr(moved)
			moved++
		}
		then.Add(b.Block, at)
	}
	return now.Pieces-then.Pieces >= gatherMin && 2*then.Pieces <= now.Pieces
}

// copy copies the blocks to contiguous free space. If there is none, it clears g.from.
func (g *Gathered) copy() error {
	file := g.c.s.file
	to, ok := file.AllocateContiguous(uint32(len(g.from)))
	if !ok {
		g.from = nil
		return nil
	}
	if err := file.Copy(g.c.ID(), g.chunk, g.from, to.Start); err != nil {
		file.Unallocate([]Blocks{to})
		g.from = nil
		return err
	}
	g.to = to
	g.c.s.incoming.Add(int64(len(g.from)))
	return nil
}

func (g *Gathered) unpin() { g.c.content.UnpinAll(&g.pins) }

// Drop frees the copies, unless g was already exchanged or dropped.
func (g *Gathered) Drop() {
	if g.ended.Swap(true) {
		return
	}
	g.c.s.incoming.Add(-int64(len(g.from)))
	g.unpin()
	g.c.s.file.Unallocate([]Blocks{g.to})
}

// Exchange replaces the gathered blocks that the chunk still references with their copies, and returns how many it
// replaced. Owner only.
func (c *Copyset) Exchange(g *Gathered) (blocks int, err error) {
	if g.c != c {
		return 0, fmt.Errorf("%w: the Gathered belongs to another copyset", ErrRange)
	}
	if g.ended.Swap(true) {
		return 0, nil
	}
	defer g.unpin()
	from := g.from
	to := g.to.Start
	c.s.incoming.Add(-int64(len(from)))
	moved := make([]bool, len(from))
	if err = c.s.ready(); err == nil {
		moved, err = c.content.Relocate(g.chunk, from, to)
	}
	var back []Blocks
	for i := range from {
		if moved[i] {
			blocks++
		} else {
			back = extent.AppendRun(back, to+Addr(i), 1)
		}
	}
	c.s.file.Unallocate(back)
	return blocks, err
}
