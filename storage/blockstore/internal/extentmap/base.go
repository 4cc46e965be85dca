package extentmap

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A volume may have a base: a version of another volume, or an earlier one of its own. The volume inherits each block that
// its leaf has neither allocated nor zeroed. The base stays the owner of these blocks, and must not be dropped.
//
// Rebase takes the content as a version, marks that version as an end, and drops it. No leaf is touched: a leaf of the head that
// was born before an end belongs to the end. The first change at its place, or the sweep, gives the leaf that name.

// Rebase replaces the content of a volume by that of a base, or by none. n is a number for a version, above all earlier
// ones. The versions of the volume stay as they are.
func (m *Map) Rebase(v layout.VolumeID, n uint64, base layout.Base) {
	m.reshape(v, func(now extent.Versions) extent.Versions { return now.Rebase(n, base) })
	m.DropVersion(v, n)
	count(m.Kept, v, m.Usage[v])
	delete(m.Usage, v)
}

// Detach ends the base of a volume's content: its inherited blocks are zeroes from now on. Versions keep their bases.
func (m *Map) Detach(v layout.VolumeID) {
	m.reshape(v, func(now extent.Versions) extent.Versions {
		now.Base = layout.Base{}
		return now
	})
}

// settle stores a leaf of an end under its name, if it is still stored as the head's. It tells whether that was so.
func (m *Map) settle(k extent.Link) bool {
	if k.Ended {
		m.addDirty(k.ID, k.Leaf)
		m.addDirty(k.ID.Head(), new(extent.Leaf))
		m.drop(m.Chunks[k.ID.Chunk], k.ID.Index)
	}
	return k.Ended
}
