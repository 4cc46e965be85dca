package extentmap

import (
	"math/bits"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Counters count the leaves of all maps of a store.
type Counters struct {
	// Resident counts the leaves in memory, Overlay the leaves in active and frozen overlays.
	Resident, Overlay atomic.Int64
	// ListEntries counts the entries of change lists in overlays.
	ListEntries atomic.Int64
}

// Map is the extent map of a copyset.
type Map struct {
	Cache
	// Chunks holds the chunks that have a block.
	Chunks map[layout.ChunkID]*Chunk
	// Usage is the number of allocated blocks of each volume that has any. Kept is the number of blocks that only the
	// volume's versions reference.
	Usage, Kept map[layout.VolumeID]int64
	// Versions has the versions of each volume that has or had any.
	Versions map[layout.VolumeID]extent.Versions
	// Complete has the volumes whose change lists are known to be complete. Listing has the place at which the pass that
	// completes them continues.
	Complete map[layout.VolumeID]bool
	Listing  map[layout.VolumeID]extent.Place
	// Dropping has the volumes with dropped versions. Reshaped counts the changes to the IDs or addresses of the leaves
	// of versions.
	Dropping map[layout.VolumeID]*Dropping
	Reshaped uint64
	// Edits grows when a leaf enters the overlay or a volume is deleted. After an increment of Gen, no address changes
	// without that.
	Edits uint64
	// Gen is incremented to make all existing leaves immutable. Seq counts the checkpoints: checkpoint Seq will make
	// Active durable.
	Gen, Seq uint64
	Active   Overlay
}

// Overlay has the changes since the last Freeze.
type Overlay struct {
	// Leaves holds every changed leaf; an empty leaf is to be deleted. old counts the leaves of versions, which
	// are not the head's.
	Leaves map[extent.LeafID]*extent.Leaf
	old    int64
	// Versions holds the volumes whose versions changed; an entry whose Last is 0 is to be deleted.
	Versions map[layout.VolumeID]extent.Versions
	// Lists holds the changes to the change lists of versions.
	Lists map[layout.VolumeID]*ListChanges
	// Void holds the deleted volumes. For these, only Leaves and later overlays are valid.
	Void map[layout.VolumeID]struct{}
	// Overwritten and Discarded are the blocks that the changes freed. The disk space of discarded blocks is returned
	// to the file system.
	Overwritten, Discarded []extent.Run
	// Deferred includes the blocks that have yet to be written to the data file.
	Deferred []extent.Run
	// Added lists the blocks that the changes put to use.
	Added []extent.Run
	// Summary has the chunks that gained or lost a leaf, and the volumes whose counts changed. Freeze sets the values.
	Summary Summary
}

func newOverlay() Overlay {
	return Overlay{
		Leaves: make(map[extent.LeafID]*extent.Leaf), Versions: make(map[layout.VolumeID]extent.Versions),
		Void: make(map[layout.VolumeID]struct{}), Summary: NewSummary(),
		Lists: make(map[layout.VolumeID]*ListChanges),
	}
}

// New returns an empty map that counts its leaves in c.
func New(c *Counters) Map {
	return Map{
		Chunks: make(map[layout.ChunkID]*Chunk),
		Usage:  make(map[layout.VolumeID]int64), Kept: make(map[layout.VolumeID]int64),
		Versions: make(map[layout.VolumeID]extent.Versions), Dropping: make(map[layout.VolumeID]*Dropping),
		Complete: make(map[layout.VolumeID]bool), Listing: make(map[layout.VolumeID]extent.Place),
		Gen: 1, Seq: 1, Active: newOverlay(), Cache: Cache{counters: c},
	}
}

// Freeze returns the overlay and starts a new one. Its leaves are immutable from now on.
func (m *Map) Freeze() Overlay {
	m.dropUnused()
	o := m.Active
	m.fill(o.Summary)
	m.Active = newOverlay()
	m.Seq++
	m.Gen++
	return o
}

// Forget takes a durable or obsolete overlay out of the counters.
func (m *Map) Forget(o *Overlay) {
	m.counters.Overlay.Add(-int64(len(o.Leaves)))
	m.counters.Resident.Add(-o.old)
	for _, c := range o.Lists {
		m.counters.ListEntries.Add(-int64(len(c.Added)))
	}
	*o = Overlay{}
}

// Replace replaces the map's chunks with those of n, or with none if n is nil. The changes in the overlay are lost.
func (m *Map) Replace(n *Map) {
	for _, ch := range m.Cached {
		m.counters.Resident.Add(-int64(ch.resident))
		ch.Changes++
	}
	m.Cached = nil
	m.Bases = nil
	m.Active = Overlay{}
	_ = m.Freeze()
	clear(m.Dropping)
	clear(m.Listing)
	m.Reshaped++
	m.Edits++
	m.Chunks = nil
	m.Usage = nil
	m.Kept = nil
	m.Versions = nil
	m.Complete = nil
	if n != nil {
		m.Chunks = n.Chunks
		m.Usage = n.Usage
		m.Kept = n.Kept
		m.Versions = n.Versions
		m.Complete = n.Complete
	}
}

// Note accounts for a leaf that is in the index. The versions of its volume must already be set.
func (m *Map) Note(id extent.LeafID, l *extent.Leaf) {
	v := id.Chunk.Volume
	if id.Version == 0 {
		m.chunk(id.Chunk).setPresent(id.Index)
	}
	if m.Versions[v].Link(id, l).ID.Version != 0 {
		count(m.Kept, v, int64(bits.OnesCount64(l.Own())))
		return
	}
	count(m.Usage, v, int64(bits.OnesCount64(l.Allocated)))
	count(m.Kept, v, -int64(bits.OnesCount64(l.Shared)))
}

// count changes a volume's number of blocks.
func count(m map[layout.VolumeID]int64, v layout.VolumeID, blocks int64) {
	if n := m[v] + blocks; n != 0 {
		m[v] = n
	} else {
		delete(m, v)
	}
}

// VolumeSpace is the space of a volume, in bytes.
type VolumeSpace struct {
	// Content is the space that the volume has allocated, Versions the space that only its versions have.
	Content, Versions int64
}

// Blocks returns how many blocks the content and its versions have.
func (m *Map) Blocks() (n uint64) {
	for _, u := range m.Usage {
		n += uint64(u)
	}
	for _, k := range m.Kept {
		n += uint64(k)
	}
	return n
}

// AddSpace adds the space of each volume.
func (m *Map) AddSpace(to map[layout.VolumeID]VolumeSpace) {
	for v, n := range m.Usage {
		s := to[v]
		s.Content += n * layout.BlockSize
		to[v] = s
	}
	for v, n := range m.Kept {
		s := to[v]
		s.Versions += n * layout.BlockSize
		to[v] = s
	}
}

// chunk returns a chunk, creating it if necessary.
func (m *Map) chunk(id layout.ChunkID) *Chunk {
	ch := m.Chunks[id]
	if ch == nil {
		ch = &Chunk{id: id}
		m.Chunks[id] = ch
	}
	return ch
}

// setDirty puts a changed leaf into memory and into the overlay.
func (m *Map) setDirty(ch *Chunk, i uint32, l *extent.Leaf) {
	m.SetLeaf(ch, i, l)
	m.addDirty(extent.LeafID{Chunk: ch.id, Index: i}, l)
	ch.Changes++
}

// addDirty puts a leaf into the overlay.
func (m *Map) addDirty(id extent.LeafID, l *extent.Leaf) {
	m.Edits++
	n := len(m.Active.Leaves)
	m.Active.Leaves[id] = l
	more := int64(len(m.Active.Leaves) - n)
	m.counters.Overlay.Add(more)
	if id.Version != 0 { // not counted by any chunk
		m.Active.old += more
		m.counters.Resident.Add(more)
	}
}

// setAside stores a leaf under the version in id, where the place had none.
func (m *Map) setAside(id extent.LeafID, l *extent.Leaf) {
	m.addDirty(id, l)
	m.list(id, extent.Stored, id.Version)
}

// drop marks leaf i of ch as empty, and removes the chunk if it has no leaves left.
func (m *Map) drop(ch *Chunk, i uint32) {
	m.SetLeaf(ch, i, nil)
	m.Active.Summary.Present[ch.id] = nil
	ch.Changes++
	if ch.Has(i) {
		ch.present[i/64] &^= 1 << (i % 64)
	}
	for _, w := range ch.present {
		if w != 0 {
			return
		}
	}
	delete(m.Chunks, ch.id)
}
