package blockstore

import (
	"fmt"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Blocks that were overwritten in small pieces lie scattered in the data file. Gathering copies a stretch of a chunk to
// blocks that lie together, and moves the extent map there:
//
//	Gather, any caller          Exchange, by the owner         a checkpoint
//	pin, read, verify, write ─► is each block still the one ─► the new place is durable,
//	to new blocks               that was copied? move it       only now are the old blocks free
//
// A crash before the checkpoint leaves the index, and the blocks that it points to, as they were. The copies have the
// same bytes and checksums, so replicas still compare as equal. A block moves for all versions that share it. It stays
// where it is if the raft log has it too, or if it changed since the last checkpoint.

const (
	// stretchLeaves is how much of a chunk is gathered at a time: 1 MiB, as much as an area of the data file.
	stretchLeaves = 4
	stretchBlocks = stretchLeaves * extent.LeafBlocks
	// gatherMin is by how many pieces a stretch has to become less, so that it is worth to be copied.
	gatherMin = 8
)

// Scatter tells how the blocks of a chunk lie in the data file.
type Scatter struct {
	extent.Fragments
	// Changes is another number after each change of the chunk's map.
	Changes uint64
}

// Scatter returns how the blocks of a chunk lie. It reads extent maps and leaves their cache as it is. A chunk that is not there
// has no blocks.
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

// Gathered is a stretch of a chunk whose blocks were copied. It is for Copyset.Exchange, or Drop: the first of them ends it.
type Gathered struct {
	c     *Copyset
	chunk layout.ChunkID
	ended atomic.Bool
	// from are the blocks that were copied, in the order of the chunk, to where the copies are, in the same order.
	from []disk.Placed
	to   Blocks
	pins content.Pins
}

// Bytes returns how much was copied.
func (g *Gathered) Bytes() int64 { return int64(len(g.from)) * layout.BlockSize }

// Gather copies the scattered blocks of a stretch of a chunk. The stretch begins at block first, a multiple of 256, or
// is the first one behind it that has blocks. g is nil when the stretch lies well enough, or no free space could hold
// its blocks together. next is the block to go on with, 0 when nothing is left of the chunk. *ChecksumError when a
// block is damaged, *IOError and *PoisonedError leave everything as it is.
func (c *Copyset) Gather(id layout.ChunkID, first uint32) (g *Gathered, next uint32, err error) {
	if err := c.s.ready(); err != nil {
		return nil, 0, err
	}
	g = &Gathered{c: c, chunk: id}
	all, next, err := g.look(first)
	if err == nil && g.worth(all) {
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

// look pins the stretch and returns its blocks; g.from gets those of them that can be moved.
func (g *Gathered) look(first uint32) (all []disk.Placed, next uint32, err error) {
	c := g.c
	durable := c.content.Durable()
	end := uint32(0) // of the stretch, once its first leaf was found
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

// worth tells whether gathering leaves the stretch in few pieces: at most half as many, and at least gatherMin fewer.
func (g *Gathered) worth(all []disk.Placed) bool {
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

// copy copies the blocks to where they lie together. Without such a place it forgets them.
func (g *Gathered) copy() error {
	file := g.c.s.file
	to, ok := file.AllocateTogether(uint32(len(g.from)))
	if !ok {
		g.from = nil
		return nil
	}
	if err := file.Copy(g.c.ID(), g.chunk, g.from, to.Start); err != nil {
		file.TakeBack([]Blocks{to})
		g.from = nil
		return err
	}
	g.to = to
	g.c.s.incoming.Add(int64(len(g.from)))
	return nil
}

func (g *Gathered) unpin() { g.c.content.UnpinAll(&g.pins) }

// Drop gives the copies back, unless the Gathered has ended.
func (g *Gathered) Drop() {
	if g.ended.Swap(true) {
		return
	}
	g.c.s.incoming.Add(-int64(len(g.from)))
	g.unpin()
	g.c.s.file.TakeBack([]Blocks{g.to})
}

// Exchange puts the copies in the place of the gathered blocks, as far as the chunk still has these, and returns how
// many were exchanged. For the owner.
func (c *Copyset) Exchange(g *Gathered) (blocks int, err error) {
	if g.c != c {
		return 0, fmt.Errorf("%w: gathered in another copyset", ErrRange)
	}
	if g.ended.Swap(true) {
		return 0, nil
	}
	defer g.unpin()
	from, to := g.from, g.to.Start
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
	c.s.file.TakeBack(back)
	return blocks, err
}
