package content

import (
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
)

// Freed holds the blocks that one durable checkpoint freed.
type Freed struct {
	owner *Content
	// seq is the checkpoint. Holds that were taken before or during it keep the blocks.
	seq uint64
	// epoch is the last epoch in which a reader of the blocks may have started.
	epoch                  uint64
	Overwritten, Discarded []extent.Run
	// Deleted is deleted content whose blocks have yet to be found.
	Deleted []*Trash
	// Replaced means that the blocks were freed by replacing or removing the content, and not by a checkpoint.
	Replaced bool
}

// Hold prevents the reuse of blocks that a content frees.
type Hold struct {
	owner *Content
	seq   uint64
	end   func()
}

// FreeQueue holds freed blocks until no reader and no image can use them. The zero value is an empty queue.
//
//	a checkpoint is durable ──► add ──► waiting ──Run──► no reader of the owner that started before, and
//	                                      ▲              no Hold on it from that checkpoint or earlier ──► release
//	                                      └────────────────────────── else ──┘
//
// A Hold belongs to an image. It was taken before its owner made checkpoint seq, so the image references the blocks that
// this and later checkpoints free.
type FreeQueue struct {
	// runMu lets one goroutine at a time reclaim; held while blocks are released.
	runMu sync.Mutex
	mu    struct {
		sync.Mutex
		waiting []Freed
		holds   map[*Hold]struct{}
	}
}

// add queues freed blocks.
func (q *FreeQueue) add(f Freed) {
	if len(f.Overwritten) == 0 && len(f.Discarded) == 0 && len(f.Deleted) == 0 {
		return
	}
	q.mu.Lock()
	q.mu.waiting = append(q.mu.waiting, f)
	q.mu.Unlock()
}

// hold keeps the blocks that checkpoint seq of o and later ones free, until Release. CloseHolds calls end, which must
// call Release.
func (q *FreeQueue) hold(o *Content, seq uint64, end func()) *Hold {
	h := &Hold{owner: o, seq: seq, end: end}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.holds == nil {
		q.mu.holds = make(map[*Hold]struct{})
	}
	q.mu.holds[h] = struct{}{}
	return h
}

// Release ends a hold. It returns false if the hold had already ended.
func (q *FreeQueue) Release(h *Hold) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, ok := q.mu.holds[h]
	delete(q.mu.holds, h)
	return ok
}

// CloseHolds ends all holds.
func (q *FreeQueue) CloseHolds() {
	q.mu.Lock()
	all := slices.Collect(maps.Keys(q.mu.holds))
	q.mu.Unlock()
	for _, h := range all {
		h.end()
	}
}

// held reports whether a hold keeps the blocks.
func (q *FreeQueue) held(f *Freed) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for h := range q.mu.holds {
		if h.owner == f.owner && h.seq <= f.seq {
			return true
		}
	}
	return false
}

// Run passes the blocks without readers and holds to release. Blocks that release leaves in f wait for the next Run.
func (q *FreeQueue) Run(release func(f *Freed)) {
	q.runMu.Lock()
	defer q.runMu.Unlock()
	q.mu.Lock()
	waiting := q.mu.waiting
	q.mu.waiting = nil
	q.mu.Unlock()
	if len(waiting) == 0 {
		return
	}
	var still []Freed
	for i := range waiting {
		f := &waiting[i]
		if f.owner.readersDone(f.epoch) && !q.held(f) {
			release(f)
		}
		if len(f.Overwritten)+len(f.Discarded)+len(f.Deleted) > 0 {
			still = append(still, *f)
		}
	}
	q.mu.Lock()
	q.mu.waiting = append(still, q.mu.waiting...)
	q.mu.Unlock()
}
