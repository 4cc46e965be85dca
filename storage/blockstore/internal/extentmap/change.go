package extentmap

import (
	"cmp"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// eachPart calls fn for each leaf that overlaps the n blocks starting at first. The overlap is blocks [from, to) of
// leaf i, and starts at the k-th of the n blocks.
func eachPart(first, n uint32, fn func(i, from, to, k uint32) bool) {
	for k := uint32(0); k < n; {
		i, from := (first+k)/extent.LeafBlocks, (first+k)%extent.LeafBlocks
		to := min(extent.LeafBlocks, from+n-k)
		if !fn(i, from, to, k) {
			return
		}
		k += to - from
	}
}

// Prepare puts all leaves that Switch will change into the overlay. If a leaf is not in memory, it returns that leaf
// and false. The caller then reads the leaf from the index, passes it to Load, and calls Prepare again.
func (m *Map) Prepare(c *Change) (missing uint32, ok bool) {
	ok = true
	id, versions := c.Chunk, m.Live(c.Chunk.Volume)
	newest := versions.Newest()
	eachPart(c.First, c.N, func(i, from, to, k uint32) bool {
		ch := m.Chunks[id]
		l := ch.Leaf(i)
		if l == nil && ch.Has(i) {
			missing = i
			ok = false
			return false
		}
		if l != nil && versions.Last != 0 && m.rekey(m.Versions[id.Volume].Link(extent.LeafID{Chunk: id, Index: i}, l)) {
			l = nil
		}
		switch {
		case l == nil:
			if c.inherited(i)>>from<<(extent.LeafBlocks-(to-from)) == 0 && (c.Entries == nil || allNowhere(c.Entries[k:k+to-from])) {
				return true
			}
			ch = m.chunk(id)
			ch.setPresent(i)
			m.Active.Summary.Present[id] = nil
			l = extent.NewLeaf(m.Gen, m.Seq)
			l.Born = versions.Last
			l.Written = c.Index
			m.setDirty(ch, i, l)
			m.listBorn(extent.LeafID{Chunk: id, Index: i}, l)
		case l.Born < newest:
			// The versions since Born share the leaf. Set it aside for them; the head continues with a copy.
			m.setAside(extent.LeafID{Chunk: id, Index: i, Version: newest}, l)
			l = l.Clone(m.Gen, m.Seq)
			l.Born = versions.Last
			l.Shared = l.Allocated
			m.setDirty(ch, i, l)
			m.listBorn(extent.LeafID{Chunk: id, Index: i}, l)
		case l.Gen != m.Gen:
			next := l.Clone(m.Gen, m.Seq)
			next.Clean = allClean(l)
			if l.Seq == m.Seq { // an image has made it immutable within this checkpoint
				next.Clean = l.Clean
			}
			m.setDirty(ch, i, next)
		}
		return true
	})
	return missing, ok
}

// Load adds leaf i of a chunk, which Prepare reported missing, as read from the index. Only the owner changes leaves,
// so the leaf in the index is current.
func (m *Map) Load(id layout.ChunkID, i uint32, l *extent.Leaf) {
	ch := m.Chunks[id]
	if ch == nil || ch.Leaf(i) != nil {
		return
	}
	l.Gen = m.Gen
	l.Seq = m.Seq
	l.Clean = allClean(l)
	m.setDirty(ch, i, l)
}

// allClean returns Clean for an unchanged copy of a leaf from an earlier checkpoint. An empty leaf is not in the index,
// so a delta would have nothing to apply to.
func allClean(l *extent.Leaf) uint64 {
	if l.Empty() {
		return 0
	}
	return ^uint64(0)
}

// allNowhere reports whether no entry is allocated.
func allNowhere(ents []extent.Entry) bool {
	for _, e := range ents {
		if e.Addr != 0 {
			return false
		}
	}
	return true
}

// Change gives new addresses to N blocks of a chunk, starting at block First.
type Change struct {
	Chunk    layout.ChunkID
	First, N uint32
	// Index is the raft index of the entry that makes the change, or a later one.
	Index uint64
	// Entries are the new locations of the blocks. nil deallocates them.
	Entries []extent.Entry
	// Inherited has the allocated blocks of the volume's base, one mask per leaf, starting with the leaf of First. It
	// may be nil if the volume has no base or no block is deallocated.
	Inherited []uint64
	// Deferred means that the data of some new blocks is not written yet.
	Deferred bool
	// Repair means that the blocks get the data that they should already have, so that it counts as no write.
	Repair bool
	// Since, unless 0, is an index before Index from which the volume has had the data of the new blocks. It becomes their date.
	Since uint64
	// Superseded, if set, is called for each block that is freed.
	Superseded func(extent.Addr)
}

// inherited returns the blocks that the base has in leaf i.
func (c *Change) inherited(i uint32) uint64 {
	if c.Inherited == nil {
		return 0
	}
	return c.Inherited[i-c.First/extent.LeafBlocks]
}

// Switch applies a change after Prepare, and returns the number of blocks freed.
func (m *Map) Switch(c *Change) (freed uint64) {
	var grown, kept int64
	o := &m.Active
	eachPart(c.First, c.N, func(i, from, to, k uint32) bool {
		ch := m.Chunks[c.Chunk]
		if !ch.Has(i) {
			return true
		}
		l := ch.Leaf(i)
		inherited := c.inherited(i)
		for b := from; b < to; b++ {
			var e extent.Entry
			if c.Entries != nil {
				e = c.Entries[k+b-from]
			}
			old, shared := c.set(l, b, e)
			if e.Addr != 0 {
				grown++
				o.Added = extent.AppendRun(o.Added, e.Addr, 1)
				if c.Deferred {
					o.Deferred = extent.AppendRun(o.Deferred, e.Addr, 1)
				}
			} else {
				l.Zeroed |= inherited & (1 << b)
			}
			if old == 0 {
				continue
			}
			grown--
			if shared {
				kept++
				continue
			}
			if c.Superseded != nil {
				c.Superseded(old)
			}
			if e.Addr == 0 {
				o.Discarded = extent.AppendRun(o.Discarded, old, 1)
			} else {
				o.Overwritten = extent.AppendRun(o.Overwritten, old, 1)
			}
			freed++
		}
		if l.Empty() {
			m.drop(ch, i)
		}
		return true
	})
	m.recount(c.Chunk.Volume, grown, kept)
	return freed
}

// set is Leaf.Set, and records the write.
func (c *Change) set(l *extent.Leaf, b uint32, e extent.Entry) (old extent.Addr, shared bool) {
	dated := l.Dated & (1 << b)
	written := e.Addr != 0
	old, shared = l.Set(b, e)
	switch {
	case c.Repair && dated != 0:
		l.Dated |= dated
	case c.Repair:
		l.Clean = 0 // in a delta, a block without a date counts as written
	case written:
		l.Written = max(l.Written, c.Index)
		l.SetDate(b, cmp.Or(c.Since, c.Index))
	}
	return old, shared
}

// DropVolume removes all blocks and versions of the volume. Its cost grows with the number of chunks and of changes
// since the last checkpoint, but not with the number of blocks.
func (m *Map) DropVolume(v layout.VolumeID) {
	for id, ch := range m.Chunks {
		if id.Volume != v {
			continue
		}
		if ch.resident > 0 {
			m.counters.Resident.Add(-int64(ch.resident))
			ch.resident = 0
			m.uncache(ch)
		}
		ch.Changes++
		delete(m.Chunks, id)
	}
	o := &m.Active
	var leaves, old int64
	for id := range o.Leaves {
		if id.Chunk.Volume != v {
			continue
		}
		delete(o.Leaves, id)
		leaves++
		if id.Version != 0 {
			old++
		}
	}
	o.old -= old
	m.counters.Overlay.Add(-leaves)
	m.counters.Resident.Add(-old)
	o.Void[v] = struct{}{}
	m.Edits++
	if m.Versions[v].Last != 0 {
		m.forgetBases(func(k baseChunk) bool { return k.base.Volume == v })
		delete(m.Versions, v)
		delete(m.Dropping, v)
		m.Reshaped++
		o.Versions[v] = extent.Versions{}
	}
	m.dropLists(v)
	delete(m.Usage, v)
	delete(m.Kept, v)
}
