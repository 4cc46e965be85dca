package allocator

import (
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// Bitmap is a set of blocks of the data file. Bit i of word w is block 64w+i.
type Bitmap []uint64

// NewBitmap returns an empty set with space for the blocks below n.
func NewBitmap(n extent.Addr) Bitmap { return make(Bitmap, (n+wordBlocks-1)/wordBlocks) }

// Has reports whether block b is in the set.
func (m Bitmap) Has(b extent.Addr) bool { return b/wordBlocks < extent.Addr(len(m)) && bit(m, b) }

// Count returns the number of blocks.
func (m Bitmap) Count() (n uint64) {
	for _, w := range m {
		n += uint64(bits.OnesCount64(w))
	}
	return n
}

// End returns the block after the last one, or 0 if the set is empty.
func (m Bitmap) End() extent.Addr {
	for i := len(m) - 1; i >= 0; i-- {
		if m[i] != 0 {
			return extent.Addr(i*wordBlocks + bits.Len64(m[i]))
		}
	}
	return 0
}

// cut removes the blocks that share a word with the first from r, and returns the word's index and their bits.
func cut(r *extent.Run) (word extent.Addr, mask uint64) {
	k := min(r.N, wordBlocks-uint32(r.Start%wordBlocks))
	word = r.Start / wordBlocks
	mask = ^uint64(0) >> (wordBlocks - k) << (r.Start % wordBlocks)
	r.Start += extent.Addr(k)
	r.N -= k
	return word, mask
}

// Put adds runs to the set, or removes them. The set must have space for them.
func (m Bitmap) Put(runs []extent.Run, in bool) {
	for part := range slices.Chunk(runs, touchMax) {
		m.touch(part)
		for _, r := range part {
			for r.N > 0 {
				w, mask := cut(&r)
				if in {
					m[w] |= mask
				} else {
					m[w] &^= mask
				}
			}
		}
	}
}

// touchMax is a number of runs whose words fit the CPU's caches.
const touchMax = 256

// touch loads the first word of each run. In a large set each is a cache miss, and in so short a loop they overlap.
func (m Bitmap) touch(runs []extent.Run) {
	for _, r := range runs {
		if w := r.Start / wordBlocks; w < extent.Addr(len(m)) {
			atomic.LoadUint64(&m[w])
		}
	}
}

// Claim adds runs to the set, and returns the first one that overlaps it or ends after block end. Calls may be
// concurrent.
func (m Bitmap) Claim(runs []extent.Run, end extent.Addr) (bad extent.Run, ok bool) {
	m.touch(runs)
	for _, r := range runs {
		if r.Start+extent.Addr(r.N) > end {
			return r, false
		}
		for rest := r; rest.N > 0; {
			if w, mask := cut(&rest); atomic.OrUint64(&m[w], mask)&mask != 0 {
				return r, false
			}
		}
	}
	return bad, true
}

// Subtract removes the blocks of o. If one of them is not in the set, it stops and returns that block.
func (m Bitmap) Subtract(o Bitmap) (missing extent.Addr, ok bool) {
	for i, w := range o {
		if i < len(m) {
			m[i], w = m[i]&^w, w&^m[i]
		}
		if w != 0 {
			return extent.Addr(i*wordBlocks + bits.TrailingZeros64(w)), false
		}
	}
	return 0, true
}

// ReserveAll is like Reserve for a set of blocks. It panics if one of them is not free.
func (a *Allocator) ReserveAll(used Bitmap) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := Bitmap(a.mu.free).Subtract(used); !ok {
		panic("blockstore: a block was reserved twice")
	}
	for i, w := range used {
		if n := bits.OnesCount64(w); n > 0 {
			a.mu.areas.add(extent.Addr(i*wordBlocks/AreaBlocks), -n)
			a.mu.freeBlocks -= uint64(n)
			a.mu.allocated += uint64(n)
		}
	}
}
