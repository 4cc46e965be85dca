package blockstore

import (
	"fmt"
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/version"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Versions are compared by their extent maps, in steps of whole chunks. No block is read.

// Limits of a step. It ends with the chunk in which it reaches one of them.
const (
	stepLeaves = 1024
	stepRuns   = 4096
)

// NoChunk is the next chunk when a volume has none left.
const NoChunk = ^uint32(0)

// Change is a run of blocks that differ between two versions. Run.Allocated tells whether the second version has them.
type Change struct {
	Chunk uint32
	layout.Run
}

// Diff returns the blocks that differ between the versions from and to, in order. Version 0 has no blocks. A block that
// was written again with the same bytes differs too. The step begins with the chunk first, and does not end before the
// chunk least. next is the chunk to go on with.
func (h History) Diff(from, to uint64, first layout.ChunkID, least uint32) (changes []Change, next uint32, err error) {
	err = h.h.Read(extent.LeafID{Chunk: first}, func(live extent.Versions, w *version.Walk) error {
		for _, n := range []uint64{from, to} {
			if n != 0 && !live.Has(n) {
				return fmt.Errorf("%w: %d of volume %d", ErrNoVersion, n, first.Volume)
			}
		}
		changes = nil
		next, err = step(w, least, func(c extent.Chain) bool {
			l := c.At(to)
			changes = appendChanges(changes, c.Place(), extent.Moved(c.At(from), l), l.Allocated)
			return len(changes) < stepRuns
		})
		return err
	})
	return changes, next, err
}

// appendChanges appends the changed blocks of a place, and joins neighbours.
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

// Count counts the blocks of a version.
type Count = extent.Count

// Count counts the blocks of each version of a volume, in one step from the chunk first on. next is the chunk to go on
// with.
func (h History) Count(first layout.ChunkID) (counts []Count, next uint32, err error) {
	err = h.h.Read(extent.LeafID{Chunk: first}, func(live extent.Versions, w *version.Walk) error {
		counts = make([]Count, len(live.Numbers))
		for i, n := range live.Numbers {
			counts[i].Version = n
		}
		next, err = step(w, 0, func(c extent.Chain) bool {
			c.Count(counts)
			return true
		})
		return err
	})
	return counts, next, err
}

// step gives the places of one step to fn, which returns whether it has room for another chunk.
func step(w *version.Walk, least uint32, fn func(extent.Chain) bool) (next uint32, err error) {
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
