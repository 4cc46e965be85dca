package content

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
)

// readersDone reports whether all readers that started in epoch or earlier have finished.
func (c *Content) readersDone(epoch uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.drained(epoch)
}

// Leaves returns a reader of the current extent maps, which holds no blocks. Its addresses are those of the content as
// long as Edits returns the same number.
func (c *Content) Leaves() (r *image.Reader, edits uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return nil, 0, ErrRemoved
	}
	r, err = image.New(c.captureLocked()) // under the lock, so that no later change reaches the index first
	return r, c.mu.Edits, err
}

// Edits returns a number that grows with each change to the addresses that Leaves has returned.
func (c *Content) Edits() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.mu.Edits
}

// Undurable returns the blocks that were put to use since the last durable checkpoint, and those of them that were
// deferred. Owner only.
func (c *Content) Undurable() (added, deferred []extent.Run) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, o := range c.overlaysLocked() {
		added = append(added, o.Added...)
		deferred = append(deferred, o.Deferred...)
	}
	return added, deferred
}

// Leftover is what a replacement does not keep of the current content.
type Leftover struct {
	// All is the Trash of the whole content. If it is nil, Blocks lists the blocks.
	All    *Trash
	Blocks []extent.Run
}

// Replace replaces the content with the durable state r and the extent map m, or removes the copyset if m is nil. The
// index must already have the change. Calls must be serialized.
func (c *Content) Replace(r extent.Record, m *extentmap.Map, old Leftover) {
	c.mu.Lock()
	b := Freed{owner: c, seq: c.mu.Seq, epoch: c.epoch, Deleted: c.mu.deleted, Overwritten: old.Blocks, Replaced: true}
	blocks := extent.CountBlocks(old.Blocks)
	if old.All != nil {
		b.Deleted = append(b.Deleted, old.All)
		blocks = c.mu.Blocks()
	}
	for _, f := range c.mu.frozen {
		b.Deleted = append(b.Deleted, f.deleted...)
	}
	c.mu.deleted = nil
	for _, o := range c.overlaysLocked() {
		b.Overwritten = append(b.Overwritten, o.Overwritten...)
		b.Discarded = append(b.Discarded, o.Discarded...)
		c.mu.Forget(o)
	}
	c.mu.frozen = nil
	c.mu.durable = c.mu.Seq
	if m == nil {
		c.mu.removed = true
	} else {
		c.mu.record = r
		c.mu.index = r.Index
		c.mu.term = r.Term
	}
	c.mu.Map.Replace(m)
	c.mu.Unlock()
	c.File.Retire(blocks)
	c.Freed.add(b)
}
