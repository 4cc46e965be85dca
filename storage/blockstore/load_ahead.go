package blockstore

import (
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// preloaders is the number of leaves that are read ahead concurrently. At 100 µs for each, that is more than the
	// raft log of a disk can append.
	preloaders = 16
	// preloadsMax bounds the queue. The applier reads the leaves of the requests that do not fit.
	preloadsMax = 1024
	// preloadLeavesMax bounds the leaves of one request: those of 16 MiB. A longer discard would only evict others.
	preloadLeavesMax = 64
)

// preload asks for leaves [from, to) of a chunk.
type preload struct {
	content  *content.Content
	chunk    layout.ChunkID
	from, to uint32
}

// preloader reads leaves ahead of the writes that change them. The zero value has no goroutines.
type preloader struct {
	queue   chan preload
	workers sync.WaitGroup
}

func (p *preloader) start() {
	p.queue = make(chan preload, preloadsMax)
	for range preloaders {
		p.workers.Go(func() {
			for r := range p.queue {
				if r.content == nil {
					return
				}
				r.content.Preload(r.chunk, r.from, r.to)
			}
		})
	}
}

// stop ends the goroutines after the requests that are queued. Later ones are never served.
func (p *preloader) stop() {
	if p.queue == nil {
		return
	}
	for range preloaders {
		p.queue <- preload{}
	}
	p.workers.Wait()
}

// Preload announces that n bytes at off will soon be written or discarded, so that their extent maps are in memory by
// then. It is only a hint: it accepts any range, changes nothing and does not block. If the store starts no goroutines
// (Options.FlushWriters), it reads the maps itself. Any goroutine may call it.
func (c *Copyset) Preload(ch layout.ChunkID, off, n uint32) {
	const leafBytes = extent.LeafBlocks * layout.BlockSize
	from := off / leafBytes
	to := min(uint32((uint64(off)+uint64(n)+leafBytes-1)/leafBytes), from+preloadLeavesMax)
	switch queue := c.s.preloader.queue; {
	case n == 0 || c.content.Cached(ch, from, to):
	case queue == nil:
		c.content.Preload(ch, from, to)
	default:
		select {
		case queue <- preload{c.content, ch, from, to}:
		default:
		}
	}
}
