package chunkclient

import (
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Broken returns the members of the directory's copysets that cannot be reached directly. Break.Relayed is set for those
// that are reached through a relay. It connects to every member that has no link yet, so that a fault is detected before
// a request needs the link.
//
// The result includes a member until its stream is established, except in the call that creates the link. The metaserver
// therefore takes two results in a row that lack a member as proof that it was reached.
func (r *Router) Broken() map[layout.ChunkserverID]stream.Break {
	members := map[layout.ChunkserverID]struct{}{}
	r.mu.RLock()
	dir := r.mu.dir
	r.mu.RUnlock()
	for _, all := range dir.Members {
		for _, cs := range all {
			members[cs] = struct{}{}
		}
	}
	out := map[layout.ChunkserverID]stream.Break{}
	for cs := range members {
		r.mu.RLock()
		l := r.mu.links[cs]
		address := r.mu.dir.Addresses[cs]
		r.mu.RUnlock()
		if l == nil {
			if address != "" {
				_, _ = r.connect(cs, address) // the next call checks the link
			}
		} else if s, ok := l.Link.(*routes); ok {
			if b := s.direct.broken(); b != nil {
				b.Relayed = s.relayed.Load() != nil
				out[cs] = *b
			}
		}
	}
	return out
}
