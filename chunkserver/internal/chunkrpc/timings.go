package chunkrpc

import "github.com/ashlar-storage/ashlar/storage/chunkwire"

// Observer receives the latencies that clients report.
type Observer interface {
	// Timings borrows the latencies of earlier reads and writes. It must not block.
	Timings([]chunkwire.Timing)
}

// observe passes the timings of a batch to the observer.
func (se *session) observe(t *chunkwire.Requests) {
	if o := se.s.observer; o != nil && len(t.Timings) > 0 {
		o.Timings(t.Timings)
	}
}
