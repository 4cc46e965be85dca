package chunkclient

import (
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// Broken returns the members of the directory's copysets that are not reached. It makes a link to each member that has
// none, so that a fault shows before a request needs the link.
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
		l, address := r.mu.links[cs], r.mu.dir.Addresses[cs]
		r.mu.RUnlock()
		if l == nil {
			if address != "" {
				_, _ = r.connect(cs, address) // the next call looks at the link
			}
		} else if s, ok := l.Link.(*streamLink); ok {
			if b := s.contact.Broken(); b != nil {
				out[cs] = *b
			}
		}
	}
	return out
}
