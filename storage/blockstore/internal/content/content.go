package content

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Parts are the parts of a store that its contents share.
type Parts struct {
	File  *disk.File
	Index *disk.Index
	// Freed holds freed blocks that wait for readers and images.
	Freed *FreeQueue
	// Bin holds deleted content whose blocks have yet to be found.
	Bin   *TrashBin
	Cache *Cache
}

// Content is the content of one copyset. Only one goroutine at a time, the owner, may modify it; the methods reserved
// for it are marked "Owner only". Any goroutine may call the others.
type Content struct {
	Parts
	ID layout.CopysetID

	pins

	mu struct {
		sync.RWMutex
		removed bool
		// record is the durable state, as of the last checkpoint.
		record extent.Record
		// index and term identify the last applied entry.
		index, term uint64
		// Map is the content. Checkpoint Seq will make its overlay durable. frozen are the checkpoints before Seq that
		// are not durable yet, and durable is the last one that is.
		extentmap.Map
		durable uint64
		// imaged is the last Seq during which an image was taken.
		imaged uint64
		frozen []*Frozen
		// deleted is the trash of the volumes that were deleted since the last Freeze.
		deleted []*Trash
	}
}

// New returns a content with the durable state r and the extent map m.
func New(p Parts, id layout.CopysetID, r extent.Record, m extentmap.Map) *Content {
	c := &Content{Parts: p, ID: id}
	c.mu.record = r
	c.mu.index, c.mu.term = r.Index, r.Term
	c.mu.Map = m
	return c
}

// State returns the durable state, as of the last checkpoint, and the raft index and term of the last applied entry.
func (c *Content) State() (durable extent.Record, index, term uint64) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.record, c.mu.index, c.mu.term
}

// SetApplied sets the raft index and term of the last applied entry. Owner only.
func (c *Content) SetApplied(index, term uint64) {
	c.mu.Lock()
	c.mu.index, c.mu.term = index, term
	c.mu.Unlock()
}

// Usage returns the allocated bytes of each volume that has blocks in this copyset, excluding blocks that only versions
// reference.
func (c *Content) Usage() map[layout.VolumeID]int64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	u := make(map[layout.VolumeID]int64, len(c.mu.Map.Usage))
	for v, n := range c.mu.Map.Usage {
		u[v] = n * layout.BlockSize
	}
	return u
}

// AddSpace adds the space of each volume in this copyset.
func (c *Content) AddSpace(to map[layout.VolumeID]extentmap.VolumeSpace) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	c.mu.AddSpace(to)
}

// Incarnation returns the number under which the content is stored in the index.
func (c *Content) Incarnation() uint64 {
	r, _, _ := c.State()
	return r.Incarnation
}

// Chunks returns the chunks that have at least one block, sorted by volume and index.
func (c *Content) Chunks() []layout.ChunkID {
	c.mu.RLock()
	ids := slices.Collect(maps.Keys(c.mu.Chunks))
	c.mu.RUnlock()
	slices.SortFunc(ids, compareChunks)
	return ids
}

func compareChunks(a, b layout.ChunkID) int {
	return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Index, b.Index))
}

// Changed reports whether the content has changes that no checkpoint has made durable.
func (c *Content) Changed() bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.mu.frozen) > 0 || len(c.mu.Active.Leaves)+len(c.mu.Active.Versions)+len(c.mu.Active.Lists)+len(c.mu.Active.Void) > 0
}

// overlaysLocked returns the changes that are not durable, oldest first.
func (c *Content) overlaysLocked() extentmap.Overlays {
	all := make(extentmap.Overlays, 0, len(c.mu.frozen)+1)
	for _, f := range c.mu.frozen {
		all = append(all, &f.overlay)
	}
	return append(all, &c.mu.Active)
}
