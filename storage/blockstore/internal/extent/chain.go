package extent

import "math/bits"

// Now is the version number that stands for the current content.
const Now = ^uint64(0)

// Link is a leaf with its ID.
type Link struct {
	ID   LeafID
	Leaf *Leaf
	// Ended means that the leaf is still stored as the head's, but belongs to the end in ID (Versions.Ends).
	Ended bool
}

// Chain holds the non-empty leaves of one place, oldest first and the head's last. A Chain is never empty.
type Chain []Link

// Place returns the ID of the head's leaf, which need not exist.
func (c Chain) Place() LeafID { return c[0].ID.Head() }

// noBlocks is the leaf of a version that has no blocks at a place.
var noBlocks = new(Leaf)

// At returns the leaf of version n, or of Now. Version 0 has no blocks. The caller must not change the leaf.
func (c Chain) At(n uint64) *Leaf {
	for _, k := range c {
		if k.ID.Version == 0 || k.ID.Version >= n {
			if k.Leaf.Born < n {
				return k.Leaf
			}
			break
		}
	}
	return noBlocks
}

// Moved returns a mask of the blocks that have different addresses in the two leaves, or exist in only one.
func Moved(a, b *Leaf) (mask uint64) {
	for m := a.Allocated | b.Allocated; m != 0 && a != b; m &= m - 1 {
		if i := bits.TrailingZeros64(m); a.Addr[i] != b.Addr[i] {
			mask |= 1 << i
		}
	}
	return mask
}

// Differing returns a mask of the blocks that have different checksums in the two leaves, or are allocated or zeroed in
// only one. Unlike Moved, it gives the same result on all replicas.
func Differing(a, b *Leaf) uint64 {
	mask := a.Allocated ^ b.Allocated | (a.Zeroed ^ b.Zeroed)
	for m := a.Allocated & b.Allocated; m != 0 && a != b; m &= m - 1 {
		if i := bits.TrailingZeros64(m); a.CRC[i] != b.CRC[i] {
			mask |= 1 << i
		}
	}
	return mask
}

// Count holds the block counts of a version.
type Count struct {
	Version uint64
	// Used is the number of its blocks. Unique is the number of those that it shares neither with another version nor
	// with the current content.
	Used, Unique int64
}

// Count adds the blocks of this place to counts, which must list all existing versions in ascending order. A shared
// block is always shared with an adjacent version, so two comparisons find the unique ones.
func (c Chain) Count(counts []Count) {
	if len(counts) == 0 {
		return
	}
	older := noBlocks
	l := c.At(counts[0].Version)
	for i := range counts {
		newer := c.At(Now)
		if i+1 < len(counts) {
			newer = c.At(counts[i+1].Version)
		}
		counts[i].Used += int64(bits.OnesCount64(l.Allocated))
		if l != newer {
			counts[i].Unique += int64(bits.OnesCount64(l.Allocated & Moved(l, older) & Moved(l, newer)))
		}
		older, l = l, newer
	}
}

// Lifetime is the range of versions that have a block. Last is Now if the current content has it too.
type Lifetime struct{ First, Last uint64 }

// Lifetimes adds the blocks of this place that any version has to blocks. versions must list all existing versions in
// ascending order.
func (c Chain) Lifetimes(versions []uint64, blocks map[Lifetime]int64) {
	var first [LeafBlocks]uint64
	end := func(mask, last uint64) {
		for mask != 0 {
			born := first[bits.TrailingZeros64(mask)]
			n := int64(0)
			for ; mask != 0 && first[bits.TrailingZeros64(mask)] == born; mask &= mask - 1 {
				n++
			}
			blocks[Lifetime{born, last}] += n
		}
	}
	older := noBlocks
	last := uint64(0)
	for _, n := range versions {
		l := c.At(n)
		moved := Moved(older, l)
		end(older.Allocated&moved, last)
		for m := l.Allocated & moved; m != 0; m &= m - 1 {
			first[bits.TrailingZeros64(m)] = n
		}
		older, last = l, n
	}
	moved := Moved(older, c.At(Now))
	end(older.Allocated&moved, last)
	end(older.Allocated&^moved, Now)
}

// Chains groups leaves, which must arrive in index order, into chains.
type Chains struct {
	// Take is called with each chain, and may keep it. It is not called again after it returns false.
	Take    func(Chain) bool
	chain   Chain
	stopped bool
}

// Add adds the next leaf and retains it. An empty leaf is skipped.
func (c *Chains) Add(k Link) {
	if k.Leaf.Empty() || c.stopped {
		return
	}
	if len(c.chain) > 0 && c.chain.Place() != k.ID.Head() {
		c.End()
	}
	c.chain = append(c.chain, k)
}

// End passes the last chain to Take.
func (c *Chains) End() {
	if len(c.chain) > 0 && !c.stopped {
		c.stopped = !c.Take(c.chain)
	}
	c.chain = nil
}

// Stopped reports whether Take has returned false.
func (c *Chains) Stopped() bool { return c.stopped }
