package extentmap

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A volume may have a base: a version of another volume, or an earlier version of its own. The volume inherits each
// block that its leaf has neither allocated nor zeroed. The base still owns these blocks and must not be dropped.
//
// Rebase takes a version of the content, marks that version as an end, and drops it. No leaf is modified: a head leaf
// that was born before an end belongs to the end. The first change at its place, or the sweep, stores the leaf under
// the end's number.

// Rebase replaces the content of a volume with that of base, or with nothing. n is a version number greater than all
// earlier ones. The volume keeps its versions.
func (m *Map) Rebase(v layout.VolumeID, n uint64, base layout.Base) {
	m.reshape(v, func(now extent.Versions) extent.Versions { return now.Rebase(n, base) })
	m.DropVersion(v, n)
	m.recount(v, -m.Usage[v], m.Usage[v])
}

// TakeLost adds the lost version n, which must be greater than all earlier ones.
func (m *Map) TakeLost(v layout.VolumeID, n uint64, base layout.Base) {
	m.reshape(v, func(now extent.Versions) extent.Versions { return now.TakeLost(n, base) })
}

// DropLost removes a lost version. It has no leaves to sweep.
func (m *Map) DropLost(v layout.VolumeID, n uint64) {
	m.reshape(v, func(now extent.Versions) extent.Versions { return now.Drop(n) })
	m.forgetBases(func(k baseChunk) bool { return k.base == layout.Base{Volume: v, Version: n} })
}

// Detach replaces the base of a volume's content with loss, a lost base or none. Versions keep their bases.
func (m *Map) Detach(v layout.VolumeID, loss layout.Base) {
	m.reshape(v, func(now extent.Versions) extent.Versions {
		now.Base = loss
		return now
	})
}

// rekey stores a leaf that belongs to an end under that end's number, if it is still stored as the head's, and reports
// whether it was.
func (m *Map) rekey(k extent.Link) bool {
	if k.Ended {
		m.setAside(k.ID, k.Leaf)
		m.addDirty(k.ID.Head(), new(extent.Leaf))
		m.drop(m.Chunks[k.ID.Chunk], k.ID.Index)
	}
	return k.Ended
}
