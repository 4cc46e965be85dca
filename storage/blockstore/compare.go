package blockstore

import (
	"cmp"
	"maps"
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Versions are compared by their extent maps, in steps of whole chunks. No block is read.

// Limits of a step. A step ends after the chunk in which it reaches one of them.
const (
	stepLeaves = 1024
	stepRuns   = 4096
)

// NoChunk is returned as the next chunk when a volume has no more chunks.
const NoChunk = ^uint32(0)

// Change is a run of blocks that differ between two versions. Run.Allocated reports whether the second version has
// them.
type Change struct {
	Chunk uint32
	layout.Run
}

// Diff returns the blocks that differ between versions from and to, in order, including inherited blocks. Version 0 has
// no blocks. A block that was overwritten with the same bytes also counts as different. One call covers a step that
// starts at chunk first and does not end before chunk least. next is the chunk at which to continue.
func (h History) Diff(from, to uint64, first layout.ChunkID, least uint32) (changes []Change, next uint32, err error) {
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		a, errFrom := m.Bases(layout.Base{Volume: first.Volume, Version: from})
		b, errTo := m.Bases(layout.Base{Volume: first.Volume, Version: to})
		if err := cmp.Or(errFrom, errTo); err != nil {
			return func() error { return err }
		}
		if len(a) > 1 || len(b) > 1 {
			older, newer := layersOf(m, a, first.Index), layersOf(m, b, first.Index)
			return func() (err error) {
				changes, next, err = diffLayers(older, newer, least)
				return err
			}
		}
		w := m.Walk(first)
		return func() (err error) {
			changes = nil
			next, err = step(w, least, func(c extent.Chain) bool {
				l := c.At(to)
				changes = appendChanges(changes, c.Place(), extent.Moved(c.At(from), l), l.Allocated)
				return len(changes) < stepRuns
			})
			return err
		}
	})
	return changes, next, err
}

// layer is a version, or one of its bases.
type layer struct {
	walk    *content.Walk
	version uint64
}

// layersOf returns the layers of a version, starting at chunk first.
func layersOf(m content.Moment, bases []layout.Base, first uint32) (all []layer) {
	for _, b := range bases {
		all = append(all, layer{m.Walk(layout.ChunkID{Volume: b.Volume, Index: first}), b.Version})
	}
	return all
}

// diffLayers is one step of Diff for versions with bases. It ends at the earliest chunk at which any layer's step ends.
func diffLayers(from, to []layer, least uint32) (changes []Change, next uint32, err error) {
	next = NoChunk
	places := map[extent.LeafID]*[2]extent.Leaf{}
	for side, layers := range [][]layer{from, to} {
		for _, y := range layers {
			end, err := step(y.walk, least, func(c extent.Chain) bool {
				at := c.Place()
				if at.Chunk.Volume = 0; places[at] == nil {
					places[at] = new([2]extent.Leaf)
				}
				places[at][side].Inherit(c.At(y.version))
				return at.Chunk.Index < next
			})
			if next = min(next, end); err != nil {
				return nil, 0, err
			}
		}
	}
	for _, at := range slices.SortedFunc(maps.Keys(places), extent.LeafID.Compare) {
		if l := places[at]; at.Chunk.Index < next {
			changes = appendChanges(changes, at, extent.Moved(&l[0], &l[1]), l[1].Allocated)
		}
	}
	return changes, next, nil
}

// appendChanges appends the changed blocks of a place, merging adjacent runs.
func appendChanges(to []Change, place extent.LeafID, changed, allocated uint64) []Change {
	for ; changed != 0; changed &= changed - 1 {
		i := uint32(bits.TrailingZeros64(changed))
		run := layout.Run{Offset: (place.Index*extent.LeafBlocks + i) * layout.BlockSize, Length: layout.BlockSize, Allocated: allocated>>i&1 != 0}
		if k := len(to) - 1; k >= 0 && to[k].Chunk == place.Chunk.Index && to[k].Allocated == run.Allocated && to[k].Offset+to[k].Length == run.Offset {
			to[k].Length += run.Length
			continue
		}
		to = append(to, Change{place.Chunk.Index, run})
	}
	return to
}

// Count holds the block counts of a version.
type Count = extent.Count

// Count counts the blocks of each version of a volume, excluding inherited ones, for one step that starts at chunk
// first. next is the chunk at which to continue.
func (h History) Count(first layout.ChunkID) (counts []Count, next uint32, err error) {
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		live, w := m.Live(first.Volume), m.Walk(first)
		return func() (err error) {
			counts = make([]Count, len(live.Numbers))
			for i, n := range live.Numbers {
				counts[i].Version = n
			}
			next, err = step(w, 0, func(c extent.Chain) bool {
				c.Count(counts)
				return true
			})
			return err
		}
	})
	return counts, next, err
}

// step passes the places of one step to fn, which reports whether it can take another chunk.
func step(w *content.Walk, least uint32, fn func(extent.Chain) bool) (next uint32, err error) {
	next = NoChunk
	chunk, leaves, room := NoChunk, 0, true
	err = w.Each(func(c extent.Chain) bool {
		at := c.Place().Chunk.Index
		if at != chunk && at >= least && (!room || leaves >= stepLeaves) {
			next = at
			return false
		}
		chunk, leaves, room = at, leaves+len(c), fn(c)
		return true
	})
	return next, err
}
