package multiraft

import (
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// ReadCached is Read for a caller that must not wait for the disk. It returns false if the read needs the disk or has
// failed in the store. The caller should then use Read, which also reports the error.
func (g *Group) ReadCached(ch layout.ChunkID, off uint32, dst []byte, crcs []uint32, a *Access) ([]uint32, Reply, bool) {
	if r := g.readable(ch.Volume, a); !served(r) {
		return crcs, r, true
	}
	crcs, ok := g.content.Store().ReadCached(ch, off, dst, crcs)
	if !ok {
		return crcs, Reply{}, false
	}
	return crcs, g.readable(ch.Volume, a), true
}

// Locate begins a direct read for which ReadCached has returned false; see blockstore.Copyset.Locate. The caller reads the data
// file, and must then call FinishRead. After false it should use Read.
func (g *Group) Locate(ch layout.ChunkID, off, length uint32, wait bool, at *blockstore.Located, a *Access) bool {
	return served(g.readable(ch.Volume, a)) && g.content.Store().Locate(ch, off, length, wait, at)
}

// FinishRead ends a direct read, and appends its checksums to crcs. It returns false if the data must not be used: it is damaged,
// or the lease or the fence has changed. The caller should then use Read.
func (g *Group) FinishRead(v layout.VolumeID, at *blockstore.Located, r *vfs.Range, crcs []uint32, a *Access) ([]uint32, bool) {
	crcs, ok := at.Finish(r, crcs)
	return crcs, ok && served(g.readable(v, a))
}

// Prefetch starts reading a short range for which ReadCached has returned false. It may wait for the index.
func (g *Group) Prefetch(ch layout.ChunkID, off, length uint32) {
	g.content.Store().Prefetch(ch, off, length)
}
