package content

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
)

// readersDone reports whether all readers that started in epoch or earlier have finished.
func (c *Content) readersDone(epoch uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.drained(epoch)
}

// Replace replaces the content with the durable state r and the extent map m, or removes the copyset if m is nil. old
// is the Trash of the current content. The index must already have the change. Calls must be serialized.
func (c *Content) Replace(r extent.Record, m *extentmap.Map, old *Trash) {
	c.mu.Lock()
	b := Freed{owner: c, seq: c.mu.Seq, epoch: c.epoch, Deleted: append(c.mu.deleted, old)}
	blocks := c.mu.Blocks()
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
