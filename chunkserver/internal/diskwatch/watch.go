// Package diskwatch measures the health of a disk from the daemon's own operations: the latency of finished and the age
// of unfinished ones.
//
//	raftlog ────► FS(log) ─┐                                ┌─► Health   median and p99 of the last seconds,
//	              │        ├─ slots: operations under way ──┤             the median of the last hours
//	blockstore ─► FS(data)─┘  counts: latencies of finished └─► Stalled  the oldest operation of a class
//	              │           operations
//	              ▼
//	           vfs.FS
//
// An operation takes and returns a slot and counts itself, without a lock. So a caller of Health never waits for a disk
// that does not answer.
//
// All times are times in which the process ran: between two Ticks the clock advances by stepMax at most. A process that
// was stopped can not tell whether the disk has kept an operation waiting. The operation may have finished long before
// its slot is returned.
package diskwatch

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/latency"
)

// Class says which request waits for an operation.
type Class uint8

// The classes.
const (
	// Log: a host's write waits for a record of the raft log.
	Log Class = iota
	// Read: a host's read waits for data.
	Read
	// Background: work ahead of time or in the background (spares of the log, checkpoints, holes, scrubs), which is
	// slow on a good disk too. The data of large writes is Background as well, because it is written in the same way.
	Background
	classes
)

func (c Class) String() string {
	return [...]string{"write to the log", "read", "write in the background"}[c]
}

const (
	// slotsMax bounds the unfinished operations that are tracked. There are seldom more, and the others are counted
	// only when they finish.
	slotsMax = 64
	// pace is the time between two Ticks of Run. Health covers the last spans of them.
	pace  = 500 * time.Millisecond
	spans = 4
	// stepMax is the most by which the clock advances between two Ticks.
	stepMax = 2 * pace
	// usualLife is the half-life of a sample in UsualSync, in Ticks: half an hour.
	usualLife = 3600
)

// Health has the latencies of the last seconds.
type Health struct {
	// Syncs are syncs of the raft log, Reads are reads of data.
	Syncs, Reads Latency
	// UsualSync is the median of the log's syncs in the last hours, 0 when there was none.
	UsualSync time.Duration
	// Both has Syncs and Reads together: the operations that hosts wait for.
	Both Latency
	// In and Out are the reads and writes of all files, and Waiting is the number of operations under way.
	In, Out Rate
	Waiting int
}

// Latency is how long operations took.
type Latency struct {
	// Count is the number of operations; without any the times are 0.
	Count    int
	P50, P99 time.Duration
}

// Watch watches one disk. Run it.
type Watch struct {
	start   time.Time
	beat    atomic.Pointer[beat]
	slots   [slotsMax]atomic.Uint64 // begin in µs × classes + class; 0: free
	turn    atomic.Uint32
	syncs   histogram
	reads   histogram
	in, out flow
	health  atomic.Pointer[Health]

	// Owned by Run.
	last, lastReads [spans]counts
	at              int
	usual           [latency.Buckets]float64
}

// beat is the last Tick: its time after start, and for how long the process had not run until then.
type beat struct{ at, lost time.Duration }

// New returns a Watch that has seen nothing.
func New() *Watch {
	w := &Watch{start: time.Now()}
	w.beat.Store(&beat{})
	w.health.Store(&Health{})
	return w
}

// Run keeps Health until ctx ends. It touches no disk.
func (w *Watch) Run(ctx context.Context) {
	t := time.NewTicker(pace)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			w.tick()
		case <-ctx.Done():
			return
		}
	}
}

// Health returns the latencies of the last seconds.
func (w *Watch) Health() Health { return *w.health.Load() }

// Stalled returns for how long the oldest operation of a class has been under way, 0 when there is none.
func (w *Watch) Stalled(c Class) time.Duration {
	var oldest uint64
	for i := range w.slots {
		if v := w.slots[i].Load(); v != 0 && Class(v%uint64(classes)) == c && (oldest == 0 || v < oldest) {
			oldest = v
		}
	}
	if oldest == 0 {
		return 0
	}
	return max(0, w.now()-time.Duration(oldest/uint64(classes))*time.Microsecond)
}

// now returns for how long the process has run, which is never less than 1 µs.
func (w *Watch) now() time.Duration {
	b := w.beat.Load()
	return min(time.Since(w.start), b.at+stepMax) - b.lost + time.Microsecond
}

// operation is an unfinished operation.
type operation struct {
	begin time.Duration
	slot  *atomic.Uint64 // nil: all were taken
}

// enter begins an operation.
func (w *Watch) enter(c Class) operation {
	op := operation{begin: w.now()}
	v := uint64(op.begin/time.Microsecond)*uint64(classes) + uint64(c)
	first := w.turn.Add(1)
	for i := range uint32(slotsMax) {
		if s := &w.slots[(first+i)%slotsMax]; s.Load() == 0 && s.CompareAndSwap(0, v) {
			op.slot = s
			break
		}
	}
	return op
}

// leave ends an operation, and counts it in h unless that is nil.
func (w *Watch) leave(op operation, h *histogram) {
	if op.slot != nil {
		op.slot.Store(0)
	}
	if h != nil {
		h.add(w.now() - op.begin)
	}
}

// tick ends a span. Time since the last tick beyond stepMax is lost.
func (w *Watch) tick() {
	b, at := w.beat.Load(), time.Since(w.start)
	w.beat.Store(&beat{at: at, lost: b.lost + max(0, at-b.at-stepMax)})
	w.last[w.at], w.lastReads[w.at] = w.syncs.take(), w.reads.take()
	for i, n := range w.last[w.at] {
		w.usual[i] = w.usual[i]*usualDecay + float64(n)
	}
	h := &Health{
		Syncs: summary(w.last), Reads: summary(w.lastReads), Both: summary(w.last, w.lastReads), UsualSync: latency.Quantile(w.usual[:], 0.5),
		In: w.in.rate(w.at, at), Out: w.out.rate(w.at, at),
	}
	for i := range w.slots {
		if w.slots[i].Load() != 0 {
			h.Waiting++
		}
	}
	w.at = (w.at + 1) % spans
	w.health.Store(h)
}
