package chunkrpc

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
)

// coldReadsMax limits the reads that one reader has in flight. Each waits for those before it.
const coldReadsMax = 8

// coldReads are short reads of one volume that arrived together, and wait for their extent maps or go through the page cache.
// One reader starts them all, and then completes the latter in order. Waking a thread for each would cost more than the read.
type coldReads struct{ list []*read }

var coldJobs = sync.Pool{New: func() any { return new(coldReads) }}

// queueCold hands short reads to the readers. It reorders list, and does not keep it.
func queueCold(list []*read) {
	slices.SortStableFunc(list, func(a, b *read) int { return cmp.Compare(a.chunk.Volume, b.chunk.Volume) })
	for len(list) > 0 {
		first := list[0]
		n := 1
		for n < min(len(list), coldReadsMax) && list[n].chunk.Volume == first.chunk.Volume {
			n++
		}
		c := coldJobs.Get().(*coldReads)
		c.list = append(c.list, list[:n]...)
		list = list[n:]
		if !first.se.s.readers.add(c, first.chunk.Volume, first.n) {
			c.each((*read).refuse)
		}
	}
}

func (c *coldReads) run(context.Context) {
	c.list = slices.DeleteFunc(c.list, func(r *read) bool { return r.se.s.direct.start(r, true) })
	if len(c.list) > 1 {
		for _, r := range c.list {
			r.g.Prefetch(r.chunk, r.off, r.n)
		}
	}
	c.each(func(r *read) {
		p, res := r.once()
		if res.Status != multiraft.Behind && res.Status != multiraft.Damaged {
			r.finish(p)
			return
		}
		release(p)
		r.queue() // on its own, so that the others do not wait for a repair
	})
}

// each ends the job by calling f for its reads.
func (c *coldReads) each(f func(*read)) {
	for _, r := range c.list {
		f(r)
	}
	clear(c.list)
	c.list = c.list[:0]
	coldJobs.Put(c)
}
