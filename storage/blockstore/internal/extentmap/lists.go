package extentmap

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file maintains the change lists of versions; package extent has their invariants. The map keeps only the entries
// that are not durable yet.

// ListChanges are the changes that an overlay makes to the lists of a volume.
type ListChanges struct {
	// Added is only appended to, so a reader may keep the slice.
	Added []extent.ListEntry
	// Swept are the versions whose lists are to be deleted, including their entries in Added.
	Swept []uint64
	// Completed means that the lists have become complete.
	Completed bool
}

// Listed reports whether the lists of a volume are complete.
func (m *Map) Listed(v layout.VolumeID) bool {
	return m.Complete[v] || len(m.Versions[v].Numbers) == 0
}

// ListChains adds the entries of chains, which are the next places of a volume whose lists are not complete. next is the
// place after them, or nil at the end.
func (m *Map) ListChains(v layout.VolumeID, chains []extent.Chain, next *extent.LeafID) {
	for _, c := range chains {
		for _, k := range c {
			if k.ID.Version != 0 && !k.Ended {
				m.list(k.ID, extent.Stored, k.ID.Version)
			}
			m.listBorn(k.ID, k.Leaf)
		}
	}
	if next == nil {
		m.complete(v)
		return
	}
	m.Listing[v] = extent.PlaceOf(*next)
}

// complete records that the lists of a volume are complete.
func (m *Map) complete(v layout.VolumeID) {
	if m.Complete[v] {
		return
	}
	m.Complete[v] = true
	delete(m.Listing, v)
	m.listChanges(v).Completed = true
}

// listBorn puts the place of a leaf on the list of the version after which the leaf was born.
func (m *Map) listBorn(id extent.LeafID, l *extent.Leaf) {
	all := m.Versions[id.Chunk.Volume]
	n := all.UpTo(l.Born)
	m.list(id, extent.Born, n)
	if d := m.Dropping[id.Chunk.Volume]; d != nil && d.Version == n { // its sweep may have passed the place
		m.list(id, extent.Born, all.Before(n))
	}
}

// list puts the place of a leaf on a list of version n, unless n is 0.
func (m *Map) list(id extent.LeafID, kind extent.ListKind, n uint64) {
	if n == 0 {
		return
	}
	c := m.listChanges(id.Chunk.Volume)
	c.Added = append(c.Added, extent.ListEntry{List: extent.List{Version: n, Kind: kind}, Place: extent.PlaceOf(id)})
	m.counters.ListEntries.Add(1)
}

// listChanges returns the active overlay's changes to the lists of a volume, for modification.
func (m *Map) listChanges(v layout.VolumeID) *ListChanges {
	c := m.Active.Lists[v]
	if c == nil {
		c = new(ListChanges)
		m.Active.Lists[v] = c
	}
	return c
}

// dropLists forgets the lists of a deleted volume.
func (m *Map) dropLists(v layout.VolumeID) {
	if c := m.Active.Lists[v]; c != nil {
		m.counters.ListEntries.Add(-int64(len(c.Added)))
	}
	delete(m.Active.Lists, v)
	delete(m.Complete, v)
	delete(m.Listing, v)
}
