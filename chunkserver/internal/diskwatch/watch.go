// Package diskwatch measures a disk's health from the daemon's own I/O: the latency of completed operations and the age
// of those in flight.
//
//	raftlog ────► FS(log) ─┐                                ┌─► Health   median and p99 of the last seconds,
//	              │        ├─ slots: operations in flight ──┤             median of the last hours
//	blockstore ─► FS(data)─┘  counts: latency histograms    └─► Stalled  age of the oldest operation of a class
//	              │
//	              ▼
//	           vfs.FS
//
// Operations claim slots and update counters without locks, so callers of Health never block on a stalled disk.
//
// Only time in which the process ran is counted: the clock advances by at most stepMax between two ticks. A process
// that was suspended cannot tell whether the disk delayed an operation, which may have completed long before its slot
// is released.
package diskwatch

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/latency"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Class describes what waits for an operation.
type Class uint8

// The classes.
const (
	// Log: a host's write waits for a record of the raft log.
	Log Class = iota
	// Read: a host's read waits for data.
	Read
	// Background: preparatory or background work (log spares, checkpoints, hole punching), which is slow even
	// on a healthy disk. The data of large writes is included, because it is written the same way.
	Background
	// BackgroundRead: a scrub or a lagging follower waits for data. No write waits for it.
	BackgroundRead
	classes
)

func (c Class) String() string {
	return [...]string{"log write", "read", "background write", "background read"}[c]
}

const (
	// slotsMax limits the tracked operations in flight. There are rarely more, and those are counted only when they
	// complete.
	slotsMax = vfs.QueueDepth + 64
	// pace is the interval between Run's ticks. Health covers the last spans ticks.
	pace  = 500 * time.Millisecond
	spans = 4
	// stepMax is the most that the clock advances between two ticks.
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
	// In and Out are the read and write rates of all files. Waiting is the number of operations in flight.
	In, Out Rate
	Waiting int
}

// Latency summarizes the duration of operations.
type Latency struct {
	// Count is the number of operations. If it is 0, so are the durations.
	Count    int
	P50, P99 time.Duration
}

// Watch monitors one disk. Its owner must call Run.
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

// beat is the last tick: its time since start, and the total time that the process had been suspended by then.
type beat struct{ at, lost time.Duration }

// New returns an empty Watch.
func New() *Watch {
	w := &Watch{start: time.Now()}
	w.beat.Store(&beat{})
	w.health.Store(&Health{})
	return w
}

// Run updates Health until ctx is done. It does no I/O.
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

// Stalled returns the age of the oldest in-flight operation of a class, or 0 if there is none.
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

// now returns how long the process has run, at least 1 µs.
func (w *Watch) now() time.Duration {
	b := w.beat.Load()
	return min(time.Since(w.start), b.at+stepMax) - b.lost + time.Microsecond
}

// operation is an operation in flight.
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

// tick ends a span. Time beyond stepMax since the last tick is discounted.
func (w *Watch) tick() {
	b := w.beat.Load()
	at := time.Since(w.start)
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
