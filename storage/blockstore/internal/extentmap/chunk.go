package extentmap

import (
	"math/bits"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Chunk is the state of a chunk's leaves. A nil Chunk has none.
type Chunk struct {
	id layout.ChunkID
	// version is not 0 for a chunk of Bases.
	version uint64
	// present has a bit for each leaf that is not empty.
	present []uint64
	// leaves holds those leaves that are in memory; it is nil when none is.
	leaves []*extent.Leaf
	// resident is the number of leaves in memory. If it is not 0, slot is the chunk's index in Map.Cached.
	resident, slot int
	// Changes counts the changes to the map. A leaf that was read from the index is used only if no change intervened.
	Changes uint64
}

// ID returns the chunk's identifier.
func (ch *Chunk) ID() layout.ChunkID { return ch.id }

// Has reports whether leaf i is not empty.
func (ch *Chunk) Has(i uint32) bool {
	return ch != nil && int(i/64) < len(ch.present) && ch.present[i/64]&(1<<(i%64)) != 0
}

// Leaf returns leaf i if it is in memory.
func (ch *Chunk) Leaf(i uint32) *extent.Leaf {
	if ch != nil && int(i) < len(ch.leaves) {
		return ch.leaves[i]
	}
	return nil
}

// Next returns the first leaf from leaf i on that is not empty.
func (ch *Chunk) Next(i uint32) (uint32, bool) {
	if ch == nil {
		return 0, false
	}
	for w := int(i / 64); w < len(ch.present); w++ {
		m := ch.present[w]
		if w == int(i/64) {
			m &= ^uint64(0) << (i % 64)
		}
		if m != 0 {
			return uint32(w*64 + bits.TrailingZeros64(m)), true
		}
	}
	return 0, false
}

func (ch *Chunk) setPresent(i uint32) {
	if n := int(i/64) + 1; n > len(ch.present) {
		ch.present = append(ch.present, make([]uint64, n-len(ch.present))...)
	}
	ch.present[i/64] |= 1 << (i % 64)
}
