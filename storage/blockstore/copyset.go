package blockstore

import (
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Copyset is the content of one copyset on this disk. Only one goroutine at a time, the owner, may modify it; the
// methods reserved for it are marked "Owner only". Any goroutine may call the others at any time.
type Copyset struct {
	s       *Store
	content *content.Content
	// unusable is the incarnation of a content with which an image could not be merged.
	unusable atomic.Uint64
}

// ID returns the copyset's ID.
func (c *Copyset) ID() layout.CopysetID { return c.content.ID }

// Applied returns the raft index and term of the last applied entry, as set by SetApplied. After Open or
// Installer.Finish they are those of the durable content.
func (c *Copyset) Applied() (index, term uint64) {
	_, index, term = c.content.State()
	return index, term
}

// Durable returns the raft index and term of the last durable checkpoint.
func (c *Copyset) Durable() (index, term uint64) {
	r, _, _ := c.content.State()
	return r.Index, r.Term
}

// State returns the state of the last durable checkpoint, or nil for a new copyset. The caller must not modify it.
func (c *Copyset) State() []byte {
	r, _, _ := c.content.State()
	return r.State
}

// SetApplied sets the raft index and term of the last applied entry. Owner only.
func (c *Copyset) SetApplied(index, term uint64) { c.content.SetApplied(index, term) }

// Usage returns the allocated bytes of each volume that has blocks in this copyset, excluding blocks that only versions
// reference.
func (c *Copyset) Usage() map[layout.VolumeID]int64 { return c.content.Usage() }

// Holding is what a copyset stores of a volume at one moment.
type Holding = content.Holding

// Holdings returns the wanted volumes whose content has blocks. wanted must not call the store.
func (c *Copyset) Holdings(wanted func(layout.VolumeID) bool) map[layout.VolumeID]Holding {
	return c.content.Holdings(wanted)
}

// Chunks returns the chunks that have at least one block, sorted by volume and index.
func (c *Copyset) Chunks() []layout.ChunkID { return c.content.Chunks() }

// Changed reports whether the content has changes that no checkpoint has made durable.
func (c *Copyset) Changed() bool { return c.content.Changed() }
