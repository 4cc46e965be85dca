package chunkclient

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// pair is a Link over two streams, so that small requests and responses do not wait in a socket behind large ones. To
// the chunkserver they are two clients. The order of requests never matters, because each carries its fence.
type pair struct {
	small *streamLink
	// large is dialed for the first large request, and is nil if Close came first. While it is down, small carries all
	// requests: one that has been stamped must not wait for a connection.
	large *streamLink
	once  sync.Once
}

// dial creates a link. It connects in the background, and keeps retrying while the chunkserver is down. If cs is not 0,
// any other chunkserver at the address refuses the streams.
func (r *Router) dial(cs layout.ChunkserverID, address string) (Link, error) {
	h := stream.Hello{Purpose: stream.Chunk, To: cs}
	copy(h.Cluster[:], r.opts.Cluster)
	return &pair{small: newLink(r.opts.Identity, address, h)}, nil
}

func (p *pair) Start(c *Call) {
	if large(&c.Request) {
		p.once.Do(func() { p.large = newLink(p.small.id, p.small.address, p.small.hello) })
		if p.large != nil && p.large.conn.Load() != nil {
			p.large.Start(c)
			return
		}
	}
	p.small.Start(c)
}

func (p *pair) Close() {
	p.once.Do(func() {})
	p.small.Close()
	if p.large != nil {
		p.large.Close()
	}
}
