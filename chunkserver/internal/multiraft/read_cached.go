package multiraft

import "github.com/ashlar-storage/ashlar/storage/layout"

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

// Prefetch starts reading a short range for which ReadCached has returned false. It may wait for the index.
func (g *Group) Prefetch(ch layout.ChunkID, off, length uint32) {
	g.content.Store().Prefetch(ch, off, length)
}
