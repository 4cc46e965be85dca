package blockstore

import (
	"sync"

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

// preload asks for leaves [from, to) of a chunk, and for the partial blocks of a span, which may be empty.
type preload struct {
	copyset  *Copyset
	chunk    layout.ChunkID
	from, to uint32
	span     extent.Span
}

func (r preload) run() {
	c, sp := r.copyset, r.span
	c.content.Preload(r.chunk, r.from, r.to)
	for _, edge := range sp.PartialBlocks() {
		if edge.N > 0 {
			c.Prefetch(r.chunk, edge.First*layout.BlockSize, edge.N*layout.BlockSize)
		}
	}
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
				if r.copyset == nil {
					return
				}
				r.run()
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
func (c *Copyset) Preload(ch layout.ChunkID, off, n uint32) { c.preload(ch, off, n, extent.Span{}) }

// PreloadWrite is Preload, and also starts to read the blocks that the range covers only partly.
func (c *Copyset) PreloadWrite(ch layout.ChunkID, off, n uint32) {
	var sp extent.Span
	if (off|n)%layout.BlockSize != 0 {
		sp, _ = extent.NewSpan(off, int(n)) // empty for an invalid range
	}
	c.preload(ch, off, n, sp)
}

func (c *Copyset) preload(ch layout.ChunkID, off, n uint32, sp extent.Span) {
	const leafBytes = extent.LeafBlocks * layout.BlockSize
	r := preload{copyset: c, chunk: ch, from: off / leafBytes, span: sp}
	r.to = min(uint32((uint64(off)+uint64(n)+leafBytes-1)/leafBytes), r.from+preloadLeavesMax)
	switch queue := c.s.preloader.queue; {
	case n == 0 || sp.N == 0 && c.content.Cached(ch, r.from, r.to):
	case queue == nil:
		r.run()
	default:
		select {
		case queue <- r:
		default:
		}
	}
}
