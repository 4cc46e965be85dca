package chunkclient

import (
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Learned is what a Router knows beyond its current Directory.
type Learned struct {
	// Leaders are the last known leaders. Without them, a first request may wait for a member that is down.
	Leaders map[layout.CopysetID]layout.ChunkserverID
	// Lost are the lost chunkservers of all directories so far, ascending.
	Lost []layout.ChunkserverID
}

// Learned returns what a router that replaces r should start with.
func (r *Router) Learned() Learned {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return Learned{maps.Clone(r.mu.leaders), slices.Sorted(maps.Keys(r.mu.lost))}
}

// Learn adds what another router has learned. Call it before the first SetDirectory.
func (r *Router) Learn(l Learned) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.Copy(r.mu.leaders, l.Leaders)
	for _, cs := range l.Lost {
		r.mu.lost[cs] = true
	}
}
