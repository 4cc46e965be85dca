package chunkrpc

import (
	"errors"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// directReads are the short reads that bypass the page cache. One goroutine submits those of all streams, because that may
// wait for the disk. Another verifies the data and responds. Any read that fails is repeated by a reader, which also repairs.
type directReads struct {
	// queue is nil if the disk has no direct reads.
	queue vfs.ReadQueue
	// slots has the reads in flight, by their tags.
	slots [vfs.QueueDepth]directRead
	mu    struct {
		sync.Mutex
		free []int // tags
		// added waits for the submitter.
		added []vfs.QueuedRead
	}
	wake chan struct{}
	// answered has the sessions that got responses from the current call of complete.
	answered []*session
}

// directRead is a read, the response that receives its data, and its pinned blocks.
type directRead struct {
	r  *read
	p  *chunkwire.Response
	at blockstore.Located
}

func newDirectReads(queue vfs.ReadQueue) *directReads {
	d := &directReads{queue: queue, wake: make(chan struct{}, 1)}
	for tag := 0; queue != nil && tag < vfs.QueueDepth; tag++ {
		d.mu.free = append(d.mu.free, tag)
	}
	return d
}

// start takes over a read that is not cached, or returns false if it needs a reader. Unless mayWait is set, it never waits for the
// disk.
func (d *directReads) start(r *read, mayWait bool) bool {
	tag, ok := d.takeTag()
	if !ok {
		return false
	}
	s := &d.slots[tag]
	if !r.g.Locate(r.chunk, r.off, r.n, mayWait, &s.at, &r.access) {
		d.freeTag(tag)
		return false
	}
	s.r, s.p = r, acquire()
	reserve(s.p, int(r.n))
	if !vfs.IsAligned(s.p.Data, 0) {
		s.p.Data = vfs.Aligned(int(r.n))
	}

	d.mu.Lock()
	d.mu.added = append(d.mu.added, vfs.QueuedRead{Range: vfs.Range{Data: s.p.Data, Offset: s.at.Offset}, Tag: tag})
	first := len(d.mu.added) == 1
	d.mu.Unlock()
	if first {
		wait.Signal(d.wake)
	}
	return true
}

func (d *directReads) takeTag() (tag int, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	last := len(d.mu.free) - 1
	if last < 0 {
		return 0, false
	}
	tag, d.mu.free = d.mu.free[last], d.mu.free[:last]
	return tag, true
}

func (d *directReads) freeTag(tag int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.free = append(d.mu.free, tag)
}

// run serves the reads. It returns after stop, once all have ended.
func (d *directReads) run() {
	if d.queue == nil {
		return
	}
	var collector sync.WaitGroup
	collector.Go(func() { d.queue.Collect(d.complete) })
	var batch []vfs.QueuedRead
	for range d.wake {
		d.mu.Lock()
		batch, d.mu.added = d.mu.added, batch[:0]
		d.mu.Unlock()
		if len(batch) > 0 {
			d.submit(batch)
		}
		clear(batch)
	}
	d.queue.Close()
	collector.Wait()
}

// stop declares that start will not be called again.
func (d *directReads) stop() { close(d.wake) }

var errNotSubmitted = errors.New("chunkrpc: the kernel has not accepted the read")

func (d *directReads) submit(batch []vfs.QueuedRead) {
	for _, x := range batch[d.queue.Submit(batch):] {
		x.Err = errNotSubmitted
		d.end(&x)
	}
}

// end frees the slot of a read, and returns it with its response if that can be sent now. If the read has failed, it queues
// it for a reader instead.
func (d *directReads) end(x *vfs.QueuedRead) (*read, *chunkwire.Response) {
	s := &d.slots[x.Tag]
	r, p := s.r, s.p
	s.r, s.p = nil, nil
	var ok bool
	p.CRCs, ok = r.g.FinishRead(r.chunk.Volume, &s.at, &x.Range, p.CRCs[:0], &r.access)
	d.freeTag(x.Tag)
	if !ok {
		release(p)
		r.queue()
		return nil, nil
	}
	p.ID, p.Status = r.id, chunkwire.OK
	p = r.confirmed(p)
	if p == nil {
		return nil, nil
	}
	return r, p
}

// complete responds to reads that have ended together. It writes to one socket itself, and leaves the others to their streams.
func (d *directReads) complete(ended []vfs.QueuedRead) {
	for i := range ended {
		r, p := d.end(&ended[i])
		if r == nil {
			continue
		}
		se, weight := r.se, r.weight
		r.free()
		se.enqueue(weight, p)
		if !slices.Contains(d.answered, se) {
			d.answered = append(d.answered, se)
		}
	}
	if len(d.answered) == 0 {
		return
	}
	for _, se := range d.answered[1:] {
		se.conn.Wake()
	}
	d.answered[0].conn.Flush()
	clear(d.answered)
	d.answered = d.answered[:0]
}
