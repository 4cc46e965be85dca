package extentmap

import (
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The figure shows the leaves of one place, for a volume with versions 3, 5 and 8. A leaf belongs to the versions after
// its Born, up to its own. The head's leaf belongs to the versions after its Born and to the current content.
//
//	version 3        version 5        version 8        now
//	│ leaf of version 5, born 0      ││ head's, born 5           │
//	  a b c d                           a b′c d     Shared: a c d
//
// Taking a version only records its number. The first change to a leaf that it shares sets the leaf aside under the
// newest version. When a version is deleted, a leaf under its number is removed if no older version has it, and
// otherwise moves to the previous version. No reference counts are needed: two adjacent leaves show which one owns a
// block, and whether a change frees it.
//
// Deletion is incremental. DropVersion marks the version in memory, and from then on no leaf is set aside for it.
// SweepVersion removes its leaves, a few places at a time, and finally its number. The chains are valid after each
// step; only the content of the dropped version is not. After a crash or an installed image, the owner drops the
// version again.

// Dropping is the state of a volume with dropped versions whose leaves still exist.
type Dropping struct {
	// Live are the other versions.
	Live extent.Versions
	// Version is the one that is being swept. The places before Next have no leaf of it.
	Version uint64
	Next    extent.LeafID
}

// Live returns the versions of a volume that are not dropped.
func (m *Map) Live(v layout.VolumeID) extent.Versions {
	if d := m.Dropping[v]; d != nil {
		return d.Live
	}
	return m.Versions[v]
}

// TakeVersion records the volume's current content as version n, which must be greater than all earlier ones.
func (m *Map) TakeVersion(v layout.VolumeID, n uint64) {
	m.reshape(v, func(now extent.Versions) extent.Versions { return now.Take(n) })
}

// reshape applies change to a volume's versions and to its live versions.
func (m *Map) reshape(v layout.VolumeID, change func(extent.Versions) extent.Versions) {
	if len(m.Versions[v].Numbers) == 0 { // no leaf needs an entry yet
		m.complete(v)
	}
	m.Versions[v] = change(m.Versions[v])
	m.Active.Versions[v] = m.Versions[v]
	if d := m.Dropping[v]; d != nil {
		d.Live = change(d.Live)
	}
	m.Reshaped++
}

// DropVersion marks a live version as dropped.
func (m *Map) DropVersion(v layout.VolumeID, n uint64) {
	if m.Dropping[v] == nil {
		m.Dropping[v] = &Dropping{Live: m.Versions[v], Version: n, Next: extent.LeafID{Chunk: layout.ChunkID{Volume: v}}}
	}
	m.Dropping[v].Live = m.Dropping[v].Live.Drop(n)
	m.forgetBases(func(k baseChunk) bool { return k.base == layout.Base{Volume: v, Version: n} })
	m.Reshaped++
}

// SweepVersion removes the leaves of the version being swept from chains, which are its next places, and passes its
// change lists on to the version before it. next is the place after the chains, or nil at the end. It returns the number
// of blocks freed.
func (m *Map) SweepVersion(v layout.VolumeID, chains []extent.Chain, next *extent.LeafID) (freed uint64) {
	d := m.Dropping[v]
	all := m.Versions[v]
	before := all.Before(d.Version)
	gone := new(extent.Leaf)
	for _, c := range chains {
		if slices.ContainsFunc(c, func(k extent.Link) bool { return all.UpTo(k.Leaf.Born) == d.Version }) {
			m.list(c.Place(), extent.Born, before)
		}
		i := slices.IndexFunc(c, func(k extent.Link) bool { return k.ID.Version == d.Version })
		if i < 0 {
			continue
		}
		m.rekey(c[len(c)-1])
		id, l := c[i].ID, c[i].Leaf
		m.addDirty(id, gone)
		if l.Born < before { // older versions have it too
			id.Version = before
			m.setAside(id, l)
			continue
		}
		mask := l.Own()
		if i+1 < len(c) {
			newer := c[i+1]
			mask &^= newer.Leaf.Shared
			if newer.Leaf.Shared&^l.Shared != 0 { // it owns these blocks now
				m.rewrite(newer).Shared &= l.Shared
			}
		}
		m.Active.Discarded = l.AppendRuns(m.Active.Discarded, mask)
		freed += uint64(bits.OnesCount64(mask))
	}
	m.recount(v, 0, -int64(freed))
	m.Reshaped++
	if next != nil {
		d.Next = *next
		return freed
	}
	lists := m.listChanges(v)
	lists.Swept = append(lists.Swept, d.Version)
	left := all.Drop(d.Version)
	m.Versions[v], m.Active.Versions[v] = left, left
	if i := slices.IndexFunc(left.Numbers, func(n uint64) bool { return !d.Live.Has(n) }); i >= 0 {
		d.Version = left.Numbers[i]
		d.Next = extent.LeafID{Chunk: layout.ChunkID{Volume: v}}
	} else {
		delete(m.Dropping, v)
	}
	return freed
}

// rewrite replaces a leaf with a copy, and returns the copy for modification.
func (m *Map) rewrite(k extent.Link) *extent.Leaf {
	l := k.Leaf.Clone(m.Gen, m.Seq)
	if k.ID.Version != 0 {
		m.addDirty(k.ID, l)
	} else {
		m.setDirty(m.Chunks[k.ID.Chunk], k.ID.Index, l)
	}
	return l
}

// Relocate points blocks of a place to their copies, in each leaf of the chain that has them, and frees the old blocks.
// It returns the moves that it made: those whose block a leaf still has.
func (m *Map) Relocate(c extent.Chain, moves []extent.Move) []extent.Move {
	has := func(l *extent.Leaf, x extent.Move) bool { return l.Addr[x.Block%extent.LeafBlocks] == x.From.Addr }
	moves = slices.DeleteFunc(slices.Clone(moves), func(x extent.Move) bool {
		return !slices.ContainsFunc(c, func(k extent.Link) bool { return has(k.Leaf, x) })
	})
	if len(moves) == 0 {
		return nil
	}

	m.forgetBases(func(k baseChunk) bool { return k.chunk == c.Place().Chunk.Index })
	m.Reshaped++
	m.rekey(c[len(c)-1])
	for _, k := range c {
		var changed *extent.Leaf
		for _, x := range moves {
			if !has(k.Leaf, x) {
				continue
			}
			if changed == nil {
				changed = m.rewrite(k)
			}
			changed.Addr[x.Block%extent.LeafBlocks] = x.To
		}
	}
	for _, x := range moves {
		m.Active.Added = extent.AppendRun(m.Active.Added, x.To, 1)
		m.Active.Overwritten = extent.AppendRun(m.Active.Overwritten, x.From.Addr, 1)
	}
	return moves
}
