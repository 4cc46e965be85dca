package diskwatch

import (
	"sync/atomic"
	"time"
)

// Rate is the traffic per second in one direction.
type Rate struct{ Operations, Bytes float64 }

// flow counts the reads or the writes of all files.
type flow struct {
	operations, bytes atomic.Uint64
	// last has the counts at the last Ticks. Run owns it.
	last [spans]struct {
		operations, bytes uint64
		at                time.Duration
	}
}

func (f *flow) add(bytes int) {
	f.operations.Add(1)
	f.bytes.Add(uint64(bytes))
}

// rate returns the traffic since the Tick that had the same span.
func (f *flow) rate(span int, now time.Duration) Rate {
	l := &f.last[span]
	operations := f.operations.Load()
	bytes := f.bytes.Load()
	seconds := max(now-l.at, time.Millisecond).Seconds()
	r := Rate{float64(operations-l.operations) / seconds, float64(bytes-l.bytes) / seconds}
	l.operations = operations
	l.bytes = bytes
	l.at = now
	return r
}

// Moved returns the bytes that were read from all files and written to them.
func (w *Watch) Moved() (read, written uint64) { return w.in.bytes.Load(), w.out.bytes.Load() }

// Operations returns the numbers of reads and writes of all files.
func (w *Watch) Operations() (reads, writes uint64) {
	return w.in.operations.Load(), w.out.operations.Load()
}
