package chunkrpc

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

// Observer receives the latencies that clients report. Its methods must not block.
type Observer interface {
	// Timings borrows the latencies of earlier reads and writes.
	Timings([]chunkwire.Timing)
	// Unmeasured reports reads or writes from a client that reports no latencies, as those of older releases do.
	Unmeasured()
}

// unmeasuredMin is the number of batches without timings after which a client is taken to report none. A new stream has
// none until its first response.
const unmeasuredMin = 64

// ofHost reports whether a request is a host's read or write.
func ofHost(r chunkwire.Request) bool {
	return (r.Op == chunkwire.Read || r.Op == chunkwire.Write) && !r.Initiator.Bulk()
}

// observe passes the timings of a batch to the observer.
func (se *session) observe(t *chunkwire.Requests) {
	switch o := se.s.observer; {
	case o == nil:
	case len(t.Timings) > 0:
		se.measured = true
		o.Timings(t.Timings)
	case !se.measured && slices.ContainsFunc(t.List, ofHost):
		se.unmeasured++
		if se.unmeasured >= unmeasuredMin {
			o.Unmeasured()
		}
	}
}
