package chunkclient

import (
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// testBytes is the padding that one test sends to all chunkservers together.
const testBytes = 128 << 10

// TestLinks sends large packets over all direct links, so that those that lose them become late. Otherwise only the links
// that requests are waiting for would.
func (r *Router) TestLinks() {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, l := range r.mu.links {
		if l, ok := l.Link.(*routes); ok {
			if conn := l.direct.small.conn.Load(); conn != nil {
				conn.Test(testBytes / len(r.mu.links))
			}
		}
	}
}

// Isolation returns Good unless the network impairs the direct links to a majority of the members of at least three
// quarters of the copysets. In that case it returns the quality of the worst link. Chunkservers that are stopped or have
// slow disks do not count.
func (r *Router) Isolation() linkquality.Level {
	worst := linkquality.Good
	impaired := map[layout.ChunkserverID]bool{}
	r.mu.RLock()
	dir := r.mu.dir
	for cs, l := range r.mu.links {
		if l, ok := l.Link.(*routes); ok {
			if quality := l.direct.network(); quality != linkquality.Good {
				impaired[cs] = true
				worst = max(worst, quality)
			}
		}
	}
	r.mu.RUnlock()
	if worst == linkquality.Good {
		return worst
	}

	behind := 0
	for _, members := range dir.Members {
		n := 0
		for _, cs := range members {
			if impaired[cs] {
				n++
			}
		}
		if 2*n > len(members) {
			behind++
		}
	}
	if behind == 0 || 4*behind < 3*len(dir.Members) {
		return linkquality.Good
	}
	return worst
}

// network returns the worse stream's quality, as far as it is due to the network.
func (p *pair) network() linkquality.Level {
	if l := p.large.Load(); l != nil {
		return max(p.small.contact.Network(), l.contact.Network())
	}
	return p.small.contact.Network()
}
