package chunkclient

import (
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// pair is a Link over two streams, so that small requests and responses do not wait in a socket behind large ones. To
// the chunkserver they are two clients. The order of requests never matters, because each carries its fence.
type pair struct {
	small *streamLink
	// large is dialed for the first large request unless it is relayed, and is nil if Close came first. While it is down,
	// small carries all requests: one that has been stamped must not wait for a connection.
	large atomic.Pointer[streamLink]
	once  sync.Once
}

func (p *pair) Start(c *Call) {
	if large(&c.Request) {
		p.once.Do(func() { p.large.Store(newLink(p.small.id, p.small.address, p.small.hello, p.small.ended)) })
		if l := p.large.Load(); l != nil && l.conn.Load() != nil {
			l.Start(c)
			return
		}
	}
	p.small.Start(c)
}

func (p *pair) Close() {
	p.once.Do(func() {})
	p.small.Close()
	if l := p.large.Load(); l != nil {
		l.Close()
	}
}

// quality returns that of the worse stream.
func (p *pair) quality() linkquality.Level {
	if l := p.large.Load(); l != nil {
		return max(p.small.quality(), l.quality())
	}
	return p.small.quality()
}

// broken returns nil while the chunkserver responds on both streams.
func (p *pair) broken() *stream.Break {
	b := p.small.contact.Broken()
	if l := p.large.Load(); b == nil && l != nil && l.quality() >= linkquality.Late {
		return l.contact.Broken()
	}
	return b
}

// busy reports whether any call waits for its response.
func (p *pair) busy() bool {
	l := p.large.Load()
	return p.small.busy() || l != nil && l.busy()
}

// abort fails the calls of both streams.
func (p *pair) abort() {
	p.small.abort()
	if l := p.large.Load(); l != nil {
		l.abort()
	}
}

// dropSilent fails the calls of the large stream if only that one is silent. The leader's confirmations use the small
// stream, and would keep them waiting.
func (p *pair) dropSilent() {
	if l := p.large.Load(); l != nil && l.silent() && p.small.quality() == linkquality.Good {
		l.abort()
	}
}
