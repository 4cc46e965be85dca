package blockstore

import (
	"fmt"
	"math/bits"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Defragmentation copies blocks to the addresses that package placement chooses, and points the extent maps to them:
//
//	Defragment, any caller      Exchange, by the owner         a checkpoint
//	pin, read, verify, write ─► is each block still the one ─► the new location is durable;
//	to free blocks              that was copied? move it       only now are the old blocks free
//
// A crash before the checkpoint leaves the index and the blocks that it points to unchanged. The copies have the same
// bytes and checksums, so replicas still compare as equal.

const (
	// stepBlocks is the number of planned moves after which a step begins no further stretch.
	stepBlocks = 128
	// stepPlaces is the number of places after which it begins no further stretch: 16 MiB.
	stepPlaces = 64
	// keptMax bounds the blocks of versions that a step considers in one stretch.
	keptMax = 16 * placement.StretchBlocks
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

// StoredChunks is like Chunks, but adds the chunks in which only versions have blocks. It reads the index.
func (c *Copyset) StoredChunks() ([]layout.ChunkID, error) { return c.content.StoredChunks() }

// Turnover returns a running count of the bytes that were allocated for writes, freed, or released by the raft log. It
// tells how much defragmentation may find to do.
func (s *Store) Turnover() int64 { return s.file.Turnover() * layout.BlockSize }

// DefragStep is the result of Defragment.
type DefragStep struct {
	// Copies is nil if no block needs to move, or if there is no free space for it.
	Copies *Gathered
	// Next is the block at which to continue, or 0 at the end of the chunk.
	Next uint32
	// Found describes the current content in the part of the chunk that the step has examined.
	Found extent.Fragments
	// Planned counts the blocks that the step has chosen to move.
	Planned placement.Counts
}

// Defragment examines a chunk from block first on, a multiple of 256, and copies the next blocks that should move. A
// damaged block stays where it is. After *IOError, ErrNoSpace or *PoisonedError, nothing has changed.
func (c *Copyset) Defragment(id layout.ChunkID, first uint32) (DefragStep, error) {
	if err := c.s.ready(); err != nil {
		return DefragStep{}, err
	}
	planner := placement.NewPlanner(c.s.file)
	step, err := c.defragment(id, first, func(s placement.Stretch) []extent.Move {
		planner.Plan(s)
		return planner.Moves
	})
	step.Planned = planner.Counts
	return step, err
}

// defragment is Defragment with a function that plans the moves of a stretch, and returns all that it has planned.
func (c *Copyset) defragment(id layout.ChunkID, first uint32, plan func(placement.Stretch) []extent.Move) (step DefragStep, err error) {
	walk, durable, slot, err := c.content.PinChunk(extent.LeafID{Chunk: id, Index: first / extent.LeafBlocks})
	if err != nil {
		return step, err
	}

	g := &Gathered{c: c, chunk: id, slot: slot}
	places := 0
	step.Next, err = c.eachStretch(walk, durable, func(s placement.Stretch) bool {
		for _, b := range s.Current {
			step.Found.Add(b.Number, b.Addr)
		}
		g.moves = plan(s)
		places += placement.StretchBlocks / extent.LeafBlocks
		return len(g.moves) < stepBlocks && places < stepPlaces
	})
	c.s.incoming.Add(int64(len(g.moves)))
	if err == nil {
		err = g.copy()
	}

	if err != nil || len(g.moves) == 0 {
		g.Drop()
		return step, err
	}
	step.Copies = g
	return step, nil
}

// eachStretch calls fn for the stretches of a walk that have blocks, until it returns false. It returns the first block
// of the next stretch, or 0 if there is none.
func (c *Copyset) eachStretch(walk *content.Walk, durable uint64, fn func(placement.Stretch) bool) (next uint32, err error) {
	var s placement.Stretch
	end := uint32(0) // of s, or 0 if there is none
	err = walk.Each(func(k extent.Chain) bool {
		start := k.Place().Index * extent.LeafBlocks / placement.StretchBlocks * placement.StretchBlocks
		if end != 0 && start >= end {
			if !fn(s) {
				next = start
				return false
			}
			s.Current, s.Kept = s.Current[:0], s.Kept[:0]
		}
		end = start + placement.StretchBlocks
		c.addBlocks(&s, k, durable)
		return true
	})
	if err == nil && end != 0 && next == 0 {
		fn(s)
	}
	return next, err
}

// addBlocks adds each block of a chain to a stretch, once. A block that the raft log also holds is fixed, because it
// would be stored twice. So are those of a leaf that has changed since the last checkpoint, which frees the gaps.
func (c *Copyset) addBlocks(s *placement.Stretch, chain extent.Chain, durable uint64) {
	first := chain.Place().Index * extent.LeafBlocks
	add := func(to []placement.Block, l *extent.Leaf, mask uint64) []placement.Block {
		fixed := mask
		if mask != 0 && l.Seq <= durable {
			fixed = c.s.file.Logged(l)
		}
		for ; mask != 0; mask &= mask - 1 {
			i := uint32(bits.TrailingZeros64(mask))
			to = append(to, placement.Block{Number: first + i, Entry: extent.Entry{Addr: l.Addr[i], CRC: l.CRC[i]}, Fixed: fixed&(1<<i) != 0})
		}
		return to
	}

	head := chain.At(extent.Now)
	s.Current = add(s.Current, head, head.Allocated)
	for _, k := range chain {
		if len(s.Kept) < keptMax {
			s.Kept = add(s.Kept, k.Leaf, k.Leaf.Own()&extent.Moved(k.Leaf, head))
		}
	}
}

// Gathered has blocks of a chunk that were copied for defragmentation. It must be passed to Copyset.Exchange or dropped;
// only the first of these has an effect.
type Gathered struct {
	c     *Copyset
	chunk layout.ChunkID
	ended atomic.Bool
	moves []extent.Move
	// slot pins the old blocks, so that their addresses keep referring to the bytes that were copied.
	slot int
}

// Bytes returns the number of bytes copied.
func (g *Gathered) Bytes() int64 { return int64(len(g.moves)) * layout.BlockSize }

// copy makes the copies. It gives up the moves of damaged blocks.
func (g *Gathered) copy() error {
	intact, err := g.c.s.file.Copy(g.moves)
	if err == nil {
		g.moves = g.freeOthers(intact)
	}
	return err
}

// freeOthers frees the copies of the moves that are not marked, and returns the marked moves.
func (g *Gathered) freeOthers(marked []bool) (rest []extent.Move) {
	var unused []Blocks
	for i, m := range g.moves {
		if marked[i] {
			rest = append(rest, m)
		} else {
			unused = extent.AppendRun(unused, m.To, 1)
		}
	}
	g.c.s.file.Unallocate(unused)
	g.c.s.incoming.Add(int64(len(rest) - len(g.moves)))
	return rest
}

// Drop frees the copies, unless g was already exchanged or dropped.
func (g *Gathered) Drop() {
	if g.ended.Swap(true) {
		return
	}
	g.end(make([]bool, len(g.moves)))
}

// end frees the copies that the content has not taken, unpins the old blocks, and returns the number taken.
func (g *Gathered) end(taken []bool) (blocks int) {
	blocks = len(g.freeOthers(taken))
	g.c.s.incoming.Add(-int64(blocks))
	g.c.content.Unpin(g.slot)
	return blocks
}

// Exchange replaces the gathered blocks that the chunk or its versions still reference with their copies, and returns
// how many it replaced. Owner only.
func (c *Copyset) Exchange(g *Gathered) (blocks int, err error) {
	if g.c != c {
		return 0, fmt.Errorf("%w: the Gathered belongs to another copyset", ErrRange)
	}
	if err := c.s.ready(); err != nil {
		g.Drop()
		return 0, err
	}
	if g.ended.Swap(true) {
		return 0, nil
	}
	moved, err := c.content.Relocate(g.chunk, g.moves)
	return g.end(moved), err
}
