package content

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Remap atomically points n blocks of a chunk, starting at first, to the entries in ents, or deallocates them if ents
// is nil. It frees their old blocks. deferred means that the data of the new blocks is not written yet. After an error
// nothing has changed.
func (c *Content) Remap(id layout.ChunkID, first, n uint32, ents []extent.Entry, deferred bool) error {
	change := extentmap.Change{Chunk: id, First: first, N: n, Entries: ents, Deferred: deferred}
	if ents == nil || slices.ContainsFunc(ents, func(e extent.Entry) bool { return e.Addr == 0 }) {
		inherited, err := c.baseMasks(id, first, n)
		if err != nil {
			return err
		}
		change.Inherited = inherited
	}
	return c.apply(change)
}

// RemapRepaired is Remap for a good copy of a block that the volume itself has. The block keeps its date.
func (c *Content) RemapRepaired(id layout.ChunkID, block uint32, ents []extent.Entry, deferred bool) error {
	return c.apply(extentmap.Change{Chunk: id, First: block, N: 1, Entries: ents, Deferred: deferred, Repair: true})
}

// RemapFilled is Remap for copies of blocks that the volume has inherited since an index.
func (c *Content) RemapFilled(id layout.ChunkID, first, n uint32, ents []extent.Entry, deferred bool, since uint64) error {
	return c.apply(extentmap.Change{Chunk: id, First: first, N: n, Entries: ents, Deferred: deferred, Since: since})
}

// apply loads the leaves of a change, and makes it.
func (c *Content) apply(change extentmap.Change) error {
	id := change.Chunk
	c.mu.Lock()
	change.Index = c.mu.index + 1 // the entry that is being applied
	for attempt := 0; ; attempt++ {
		if c.mu.removed {
			c.mu.Unlock()
			return ErrRemoved
		}
		missing, ok := c.mu.Prepare(&change)
		if attempt == 0 {
			c.Cache.count(ok)
		}
		if ok {
			break
		}
		inc := c.mu.record.Incarnation
		c.mu.Unlock()
		l, err := c.Index.Leaf(inc, extent.LeafID{Chunk: id, Index: missing})
		if err != nil {
			return err
		}
		if l == nil {
			l = new(extent.Leaf)
		}
		c.mu.Lock()
		c.mu.Load(id, missing, l)
	}
	if seq := c.mu.Seq; c.mu.imaged != seq { // no image includes the changes of this checkpoint
		change.Superseded = func(a extent.Addr) { c.File.Supersede(a, seq) }
	}
	freed := c.mu.Switch(&change)
	c.mu.Unlock()
	if freed > 0 {
		c.File.Retire(freed)
	}
	return nil
}

// Seq returns the number of the checkpoint that will make the current changes durable. Owner only.
func (c *Content) Seq() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.Seq
}

// DeleteVolume removes a volume and its versions. It leaves finding their blocks to a Trash. Owner only.
func (c *Content) DeleteVolume(v layout.VolumeID) error {
	c.mu.RLock()
	blocks := uint64(c.mu.Map.Usage[v] + c.mu.Kept[v])
	nothing := blocks == 0 && c.mu.Versions[v].Last == 0
	c.mu.RUnlock()
	if nothing {
		return nil
	}
	t, err := c.Trash(&v)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		t.Close()
		return ErrRemoved
	}
	c.mu.DropVolume(v)
	c.mu.deleted = append(c.mu.deleted, t)
	c.File.Retire(blocks)
	return nil
}

// Trash captures the current leaves of a volume, or of all volumes if v is nil. Owner only.
func (c *Content) Trash(v *layout.VolumeID) (*Trash, error) {
	c.mu.RLock()
	inc := c.mu.record.Incarnation
	changes := c.overlaysLocked().Changes(v)
	c.mu.RUnlock()
	// A concurrent checkpoint can only have added leaves to the index that are also in changes.
	from := extent.AppendIncarnationKey(nil, extent.KeyLeaf, inc)
	to := extent.AppendIncarnationKey(nil, extent.KeyLeaf, inc+1)
	if v != nil {
		from, to = extent.VolumeRange(inc, *v)
	}
	return c.Bin.take(c.Index, from, to, changes)
}
