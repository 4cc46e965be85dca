package digest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// queueMax limits the queued contents, each of which pins blocks. If the queue is full, the digest is dropped.
const queueMax = 64

// Every is the minimum interval between two digests of a copyset. Heartbeats, sent once per second, report only the
// latest digest, and the metaserver needs the digests of all replicas at the same index. So each of them, even a late
// one, must arrive before any replica computes its next.
const Every = 3 * time.Second

// Counters are cumulative since New.
type Counters struct {
	// Computed counts digests, and Dropped those lost to a full queue or an error. Blocks and Nanos are totals over the
	// computed digests.
	Computed, Dropped, Blocks, Nanos atomic.Int64
}

// Runner computes digests one at a time, and keeps the latest for each copyset. Only one goroutine may call Run; the
// other methods are safe for concurrent use.
type Runner struct {
	log      *zap.Logger
	counters Counters
	jobs     chan job
	mu       struct {
		sync.Mutex
		closed bool
		of     map[layout.CopysetID]*record
	}
}

type job struct {
	id      layout.CopysetID
	peer    layout.PeerID
	content Content
}

// record is the state of one copyset.
type record struct {
	asked uint64 // the index of the last queued content
	taken time.Time
	last  *Result
}

// New returns a Runner; log may be nil.
func New(log *zap.Logger) *Runner {
	if log == nil {
		log = zap.NewNop()
	}
	r := &Runner{log: log, jobs: make(chan job, queueMax)}
	r.mu.of = map[layout.CopysetID]*record{}
	return r
}

// Counters returns the counters.
func (r *Runner) Counters() *Counters { return &r.counters }

// Take queues a content, which the Runner digests and then closes. If the queue is full, Take closes it immediately to
// free its blocks.
func (r *Runner) Take(id layout.CopysetID, peer layout.PeerID, c Content) {
	if r.queue(job{id, peer, c}) {
		return
	}
	r.counters.Dropped.Add(1)
	c.Close() // may wait for the disk
}

// queue returns false if the queue is full or Run has returned.
func (r *Runner) queue(j job) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.closed {
		return false
	}
	select {
	case r.jobs <- j:
		rec := r.recordLocked(j.id)
		rec.asked, _ = j.content.Applied()
		rec.taken = time.Now()
		return true
	default:
		r.log.Warn("digest dropped: queue is full", zap.Uint64("copyset", uint64(j.id)))
		return false
	}
}

func (r *Runner) recordLocked(id layout.CopysetID) *record {
	rec := r.mu.of[id]
	if rec == nil {
		rec = &record{}
		r.mu.of[id] = rec
	}
	return rec
}

// Last returns the latest digest of a copyset's local replica, or nil, and the index of the last queued content. The
// caller must not modify the digest. It outlives its peer until another digest replaces it.
func (r *Runner) Last(id layout.CopysetID) (last *Result, asked uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.mu.of[id]; rec != nil {
		return rec.last, rec.asked
	}
	return nil, 0
}

// Await waits until a copyset may have its next digest, or ctx is done. Concurrent callers are released together, and
// the last digest that they request is kept.
func (r *Runner) Await(ctx context.Context, id layout.CopysetID) error {
	r.mu.Lock()
	var next time.Time
	if rec := r.mu.of[id]; rec != nil {
		next = rec.taken.Add(Every)
	}
	r.mu.Unlock()
	return wait.Sleep(ctx, time.Until(next))
}

// Run computes until ctx is done.
func (r *Runner) Run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case j := <-r.jobs:
			r.do(ctx, j)
		case <-ctx.Done():
		}
	}
	r.mu.Lock()
	r.mu.closed = true // from now on nothing is queued
	r.mu.Unlock()
	for {
		select {
		case j := <-r.jobs:
			j.content.Close()
		default:
			return
		}
	}
}

func (r *Runner) do(ctx context.Context, j job) {
	defer j.content.Close()
	began := time.Now()
	res, err := Compute(ctx, j.id, j.peer, j.content)
	if err != nil {
		if ctx.Err() == nil {
			r.counters.Dropped.Add(1)
			r.log.Warn("cannot compute replica digest", zap.Uint64("copyset", uint64(j.id)), zap.Error(err))
		}
		return
	}
	res.Ended = time.Now()
	res.Took = res.Ended.Sub(began)
	r.counters.Computed.Add(1)
	r.counters.Blocks.Add(int64(res.Blocks))
	r.counters.Nanos.Add(int64(res.Took))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recordLocked(j.id).last = res
}
