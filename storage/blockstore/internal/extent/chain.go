package extent

import "math/bits"

// Now stands for the present content in the place of a version's number.
const Now = ^uint64(0)

// Link is a leaf with its name.
type Link struct {
	ID   LeafID
	Leaf *Leaf
	// Ended: the leaf is still stored as the head's, and belongs to the end in ID (Versions.Ends).
	Ended bool
}

// Chain has the leaves of one place that are not empty, the oldest first and the head's last. A Chain is not empty.
type Chain []Link

// Place returns the name of the head's leaf, which need not exist.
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

// Moved returns the blocks that have another address in the two leaves, or exist in only one.
func Moved(a, b *Leaf) (mask uint64) {
	for m := a.Allocated | b.Allocated; m != 0 && a != b; m &= m - 1 {
		if i := bits.TrailingZeros64(m); a.Addr[i] != b.Addr[i] {
			mask |= 1 << i
		}
	}
	return mask
}

// Differing returns the blocks that have another checksum in the two leaves, or are allocated or zeroed in only one.
// Unlike Moved it is the same on all replicas.
func Differing(a, b *Leaf) uint64 {
	mask := a.Allocated ^ b.Allocated | (a.Zeroed ^ b.Zeroed)
	for m := a.Allocated & b.Allocated; m != 0 && a != b; m &= m - 1 {
		if i := bits.TrailingZeros64(m); a.CRC[i] != b.CRC[i] {
			mask |= 1 << i
		}
	}
	return mask
}

// Count counts the blocks of a version.
type Count struct {
	Version uint64
	// Used is the number of its blocks. Unique is the number of blocks that no other version and not the present
	// content has.
	Used, Unique int64
}

// Count adds the blocks of this place to the counts of all versions that exist, ascending. Only neighbours share
// blocks, so two comparisons find the unique ones.
func (c Chain) Count(counts []Count) {
	if len(counts) == 0 {
		return
	}
	older, l := noBlocks, c.At(counts[0].Version)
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

// Chains makes chains of leaves that come in the order of the index.
type Chains struct {
	// Take gets each chain, and may keep it. After it has returned false it gets no more.
	Take    func(Chain) bool
	chain   Chain
	stopped bool
}

// Add takes the next leaf, and keeps it. An empty leaf is left out.
func (c *Chains) Add(k Link) {
	if k.Leaf.Empty() || c.stopped {
		return
	}
	if len(c.chain) > 0 && c.chain.Place() != k.ID.Head() {
		c.End()
	}
	c.chain = append(c.chain, k)
}

// End passes the last chain on.
func (c *Chains) End() {
	if len(c.chain) > 0 && !c.stopped {
		c.stopped = !c.Take(c.chain)
	}
	c.chain = nil
}

// Stopped tells whether Take has returned false.
func (c *Chains) Stopped() bool { return c.stopped }
