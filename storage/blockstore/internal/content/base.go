package content

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Rebase replaces the content of a volume with that of base, or with nothing. n must be valid for TakeVersion and
// greater than the base's version. Owner only.
func (c *Content) Rebase(v layout.VolumeID, n uint64, base layout.Base) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkVersionLocked(v, n); err != nil {
		return err
	}
	if !base.Before(n) {
		return fmt.Errorf("%w: version %d is not above its base, version %d", extent.ErrRange, n, base.Version)
	}
	if _, err := c.basesLocked(base); err != nil { // a lost base always exists
		return err
	}
	c.mu.Rebase(v, n, base)
	return nil
}

// TakeLost adds a lost version. n must be valid for TakeVersion. Owner only.
func (c *Content) TakeLost(v layout.VolumeID, n uint64, base layout.Base) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkVersionLocked(v, n); err != nil {
		return err
	}
	if !base.OfLostVersion() {
		return fmt.Errorf("%w: %v is not the base of a lost version", extent.ErrRange, base)
	}
	c.mu.TakeLost(v, n, base)
	return nil
}

// Detach removes the bases of a volume's content, except for a lost one that is not unfilled. Owner only.
func (c *Content) Detach(v layout.VolumeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if base := c.mu.Versions[v].Base; base.Unfilled() {
		c.mu.Detach(v, layout.Base{})
	} else if base.Is() {
		all, _ := c.basesLocked(base) // the owner keeps all bases
		c.mu.Detach(v, LossOf(all))
	}
}

// LossOf returns the lost base at the end of a chain of bases, or the zero Base.
func LossOf(bases []layout.Base) layout.Base {
	if len(bases) == 0 {
		return layout.Base{}
	}
	return bases[len(bases)-1].Loss()
}

// basesLocked returns a version, which may be extent.Now, and its bases, nearest first, or an error if one of them
// cannot be read. Lost versions are omitted: their base stands for them.
func (c *Content) basesLocked(b layout.Base) (all []layout.Base, err error) {
	if c.mu.removed {
		return nil, ErrRemoved
	}
	for ; b.Is(); b = c.mu.Versions[b.Volume].BaseOf(b.Version) {
		switch live := c.mu.Live(b.Volume); {
		case b.Lost(), b.Version == extent.Now, live.Has(b.Version):
			all = append(all, b)
		case !live.IsLost(b.Version):
			return nil, noVersion(b.Volume, b.Version)
		}
	}
	return all, nil
}

// stackLocked returns the views of n blocks of a chunk in a version and in its bases.
func (c *Content) stackLocked(b layout.Base, chunk, first, n uint32) (s viewStack, err error) {
	if b.Version == extent.Now {
		return s, noVersion(b.Volume, b.Version)
	}
	all, err := c.basesLocked(b)
	s.chunk, s.loss = chunk, LossOf(all)
	for _, b := range all {
		if !b.Lost() {
			s.views = append(s.views, newView(c.sourceLocked(b.Volume), b.Version, layout.ChunkID{Volume: b.Volume, Index: chunk}, first, n))
		}
	}
	return s, err
}

// readBaseLocked returns a function that reads leaf i of a chunk of a base from the index. The leaf is valid only if
// Reshaped has not changed in the meantime.
func (c *Content) readBaseLocked(base layout.Base, chunk, i uint32) func() (*extent.Leaf, error) {
	s, err := c.stackLocked(base, chunk, i*extent.LeafBlocks, extent.LeafBlocks)
	return func() (*extent.Leaf, error) {
		if err != nil {
			return nil, err
		}
		return s.leaf(i)
	}
}

// loadBaseLocked is like readBaseLocked, but the returned function caches the leaf if it is still valid. It must be
// called without the lock.
func (c *Content) loadBaseLocked(base layout.Base, chunk, i uint32) func() error {
	shape, read := c.mu.Reshaped, c.readBaseLocked(base, chunk, i)
	return func() error {
		l, err := read()
		if err != nil {
			return err
		}
		c.mu.Lock()
		if c.mu.Reshaped == shape {
			c.mu.SetBaseLeaf(base, chunk, i, l)
		}
		c.mu.Unlock()
		c.Cache.Trim()
		return nil
	}
}

// baseMasks returns the allocated blocks of a volume's base, one mask for each leaf of the n blocks starting at first,
// or nil if there is no base. A change that frees blocks has to mark only these as zeroed, so an UNMAP of a whole clone
// stores no more leaves than its base has. All blocks that a lost base covers count, because it outlasts a Detach. Owner
// only.
func (c *Content) baseMasks(id layout.ChunkID, first, n uint32) (masks []uint64, err error) {
	for i := first / extent.LeafBlocks; i <= (first+n-1)/extent.LeafBlocks; i++ {
		c.mu.RLock()
		base := c.mu.Versions[id.Volume].Base
		if !base.Is() {
			c.mu.RUnlock()
			return nil, nil
		}
		l := c.mu.Bases.Leaf(base, id.Index, i)
		read := func() (*extent.Leaf, error) { return l, nil }
		if l == nil {
			read = c.readBaseLocked(base, id.Index, i) // only the owner changes Reshaped
		}
		c.mu.RUnlock()
		l, err := read()
		if err != nil {
			return nil, err
		}
		masks = append(masks, l.Allocated|l.Loss)
	}
	return masks, nil
}
