package blockstore

import (
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// lostStepLeaves is the number of leaves after which a step over a lost base ends. Most of them are not stored, and cost
// no I/O.
const lostStepLeaves = 64 * stepLeaves

// bareLeaves is what a chunk that is passed to stacks.bare counts for in such a step.
const bareLeaves = 4

// TakeLost adds a version n in which all blocks are lost. base must be a layout.LostVersionBase, and n valid for Take.
// The version shares nothing with the current content, and Of does not list it. Owner only.
func (h History) TakeLost(v layout.VolumeID, n uint64, base layout.Base) error {
	if err := h.makeRoom(v); err != nil {
		return err
	}
	return h.c.content.TakeLost(v, n, base)
}

// Lost returns the lost blocks of version n, or of the current content if n is 0. The steps are as for Diff. The result
// includes the chunks that the volume has in other copysets.
func (h History) Lost(n uint64, first layout.ChunkID) (lost []Change, next uint32, err error) {
	return h.LostIn(n, first, nil)
}

// LostIn is Lost for the given chunks only, which are in ascending order. If there are none, it covers all.
func (h History) LostIn(n uint64, first layout.ChunkID, chunks []uint32) (lost []Change, next uint32, err error) {
	if n == 0 {
		n = extent.Now
	}
	limit := anyChunk
	if len(chunks) > 0 {
		limit.most = min(chunks[len(chunks)-1], NoChunk-1) + 1
	}
	if first.Index >= limit.most {
		return nil, NoChunk, nil
	}
	wanted := func(chunk uint32) bool {
		_, found := slices.BinarySearch(chunks, chunk)
		return found || len(chunks) == 0
	}
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		bases, err := m.Bases(layout.Base{Volume: first.Volume, Version: n})
		lost = nil
		next = NoChunk
		if err != nil || !content.LossOf(bases).Is() {
			return func() error { return err }
		}
		s := stacksOf(m, nil, bases, first.Index)
		s.bare = func(chunk uint32) {
			if blocks := s.loss[1].LostBlocks(chunk); blocks > 0 && wanted(chunk) {
				lost = append(lost, Change{Chunk: chunk, Length: blocks * layout.BlockSize, Allocated: true, Lost: true})
			}
		}
		return func() (err error) {
			next, err = eachPlace(s, first.Index, limit, func(at extent.LeafID, _, l *extent.Leaf) {
				if wanted(at.Chunk.Index) {
					lost = appendChanges(lost, at, l.Lost(), l)
				}
			})
			return err
		}
	})
	if next >= limit.most {
		next = NoChunk
	}
	return lost, next, err
}

// LostRuns returns the lost blocks of a range of whole blocks of the current content, in order.
func (c *Copyset) LostRuns(ch layout.ChunkID, off, length uint32) (runs []layout.Run, err error) {
	sp, err := extent.NewSpan(off, int(length))
	if err != nil {
		return nil, err
	}
	var ents [extent.LeafBlocks]extent.Entry
	for first, end := sp.First, sp.First+sp.N; first < end; {
		part := ents[:min(end-first, extent.LeafBlocks-first%extent.LeafBlocks)]
		slot, err := c.content.Lookup(ch, first, part)
		if err != nil {
			return nil, err
		}
		c.content.Unpin(slot)
		for _, e := range part {
			at := first * layout.BlockSize
			first++
			switch k := len(runs) - 1; {
			case !e.Lost:
			case k >= 0 && runs[k].Offset+runs[k].Length == at:
				runs[k].Length += layout.BlockSize
			default:
				runs = append(runs, layout.Run{Offset: at, Length: layout.BlockSize, Allocated: true})
			}
		}
	}
	return runs, nil
}

// eachLosablePlace is the second half of eachPlace for stacks with a lost base: it also visits the places that these
// cover and that have no stored leaf. It returns the chunk at which the step ends, which is at most next.
func eachLosablePlace(s *stacks, places map[extent.LeafID]*[2]extent.Leaf, first, least, next uint32, fn placeFunc) uint32 {
	a := s.loss[0]
	b := s.loss[1]
	end := min(next, max(a.LostChunks(), b.LostChunks()))
	stored := map[uint32]uint32{} // the number of leaves up to the last stored one, by chunk
	for at := range places {
		stored[at.Chunk.Index] = max(stored[at.Chunk.Index], at.Index+1)
	}
	var none [2]extent.Leaf
	for chunk, leaves := first, uint32(0); chunk < end; chunk++ {
		if leaves >= lostStepLeaves && chunk >= least {
			return chunk
		}
		if s.bare != nil && stored[chunk] == 0 {
			s.bare(chunk)
			leaves += bareLeaves
			continue
		}
		n := max((max(a.LostBlocks(chunk), b.LostBlocks(chunk))+extent.LeafBlocks-1)/extent.LeafBlocks, stored[chunk])
		for i := range n {
			at := extent.LeafID{Chunk: layout.ChunkID{Index: chunk}, Index: i}
			l := places[at]
			delete(places, at)
			if l == nil {
				l = &none
			}
			l[0].SetLoss(a, chunk, i)
			l[1].SetLoss(b, chunk, i)
			fn(at, &l[0], &l[1])
		}
		leaves += n
	}
	return next
}

// fillZeroes marks the unallocated blocks among n blocks of one leaf as zeroed, if the volume's bases hide a lost base
// there. After Detach they would otherwise be lost.
func (h History) fillZeroes(ch layout.ChunkID, first, n uint32) error {
	if bases := h.Bases(ch.Volume, 0); len(bases) < 2 || !content.LossOf(bases).Is() {
		return nil
	}
	var ents [extent.LeafBlocks]extent.Entry
	slot, err := h.c.content.Lookup(ch, first, ents[:n])
	if err != nil {
		return err
	}
	h.c.content.Unpin(slot)
	var mask uint64
	for i, e := range ents[:n] {
		if e.Addr == 0 && !e.Lost {
			mask |= 1 << i
		}
	}
	for mask != 0 && err == nil {
		var i, k uint32
		i, k, mask = firstRun(mask)
		err = h.c.Discard(ch, (first+i)*layout.BlockSize, k*layout.BlockSize)
	}
	return err
}

// firstRun returns the position and the length of the lowest run of set bits in mask, and the mask without that run.
func firstRun(mask uint64) (at, n uint32, rest uint64) {
	i := bits.TrailingZeros64(mask)
	k := bits.TrailingZeros64(^(mask >> i))
	return uint32(i), uint32(k), mask &^ (^uint64(0) >> (extent.LeafBlocks - k) << i)
}

// checkLost returns ErrLost if one of the blocks is lost.
func checkLost(ents []extent.Entry) error {
	for i := range ents {
		if ents[i].Lost {
			return ErrLost
		}
	}
	return nil
}
