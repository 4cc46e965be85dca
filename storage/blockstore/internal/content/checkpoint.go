package content

import (
	"maps"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/image"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/summary"
)

// Frozen is the set of a content's changes that one checkpoint makes durable.
type Frozen struct {
	c       *Content
	overlay extentmap.Overlay
	// Seq is the number of the checkpoint. Index and Term identify the last applied entry.
	Seq, Index, Term uint64
	State            []byte
	deleted          []*Trash
	// InIndex means that the index has the changes, although they may not be durable yet. It belongs to the caller of
	// AddTo.
	InIndex bool
}

// Freeze captures the changes since the last Freeze, with the applied index and state. The Frozen takes ownership of
// state. Owner only.
func (c *Content) Freeze(state []byte) *Frozen {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := &Frozen{c: c, Seq: c.mu.Seq, Index: c.mu.index, Term: c.mu.term, State: state, deleted: c.mu.deleted}
	f.overlay = c.mu.Freeze()
	c.mu.deleted = nil
	c.mu.frozen = append(c.mu.frozen, f)
	return f
}

// Pending returns the checkpoints of the content after last, up to f, that are not durable, oldest first.
func (f *Frozen) Pending(last uint64) (parts []*Frozen) {
	f.c.mu.RLock()
	defer f.c.mu.RUnlock()
	if f.c.mu.removed {
		return nil
	}
	for _, p := range f.c.mu.frozen {
		if p.Seq <= f.Seq && p.Seq > last {
			parts = append(parts, p)
		}
	}
	return parts
}

// Deferred returns the blocks that must be written to the data file before AddTo.
func (f *Frozen) Deferred() []extent.Run { return f.overlay.Deferred }

// AddTo adds the changes to an index batch. The content must not be replaced or removed concurrently.
func (f *Frozen) AddTo(b *pebble.Batch, j *summary.Journal) error {
	r, _, _ := f.c.State()
	r.Index = f.Index
	r.Term = f.Term
	r.State = f.State
	if err := disk.AddOverlay(b, r.Incarnation, &f.overlay); err != nil {
		return err
	}
	if err := disk.AddLists(b, r.Incarnation, &f.overlay); err != nil {
		return err
	}
	if err := j.AddOverlay(b, r.Incarnation, &f.overlay); err != nil {
		return err
	}
	return b.Set(extent.AppendCopysetKey(nil, f.c.ID), r.AppendTo(nil), nil)
}

// Done records that the changes are durable.
func (f *Frozen) Done() {
	c := f.c
	c.mu.Lock()
	c.mu.durable = f.Seq
	c.mu.record.Index = f.Index
	c.mu.record.Term = f.Term
	c.mu.record.State = f.State
	c.mu.frozen = append([]*Frozen(nil), c.mu.frozen[1:]...)
	b := Freed{owner: c, seq: f.Seq, epoch: c.epoch, Overwritten: f.overlay.Overwritten, Discarded: f.overlay.Discarded, Deleted: f.deleted}
	c.mu.Forget(&f.overlay)
	c.mu.Unlock()
	c.Freed.add(b)
}

// Image captures the current content and state for an image.Reader. The hold keeps its blocks until FreeQueue.Release.
// end is called if the store closes before that. Owner only.
func (c *Content) Image(state []byte, end func()) (src image.Source, hold *Hold, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.removed {
		return src, nil, ErrRemoved
	}
	src = c.captureLocked()
	src.State = state
	c.mu.imaged = c.mu.Seq
	return src, c.Freed.hold(c, c.mu.Seq, end), nil
}

// captureLocked returns the current content, whose leaves become immutable.
func (c *Content) captureLocked() image.Source {
	src := image.Source{Copyset: c.ID, File: c.File, Maps: c.Index}
	changes := c.overlaysLocked().Changes(nil)
	src.Changed, src.Void = changes.Leaves, changes.Void
	c.mu.Gen++
	src.Index, src.Term = c.mu.index, c.mu.term
	src.Versions = maps.Clone(c.mu.Versions)
	src.Live = maps.Clone(c.mu.Versions)
	for v := range c.mu.Dropping {
		src.Live[v] = c.mu.Live(v)
	}
	src.Incarnation = c.mu.record.Incarnation
	src.Horizon = c.mu.record.Horizon
	return src
}
