package chunkrpc

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
)

type counting struct{ calls, timings int }

func (c *counting) Timings(t []chunkwire.Timing) {
	c.calls++
	c.timings += len(t)
}

// The observer hears only of the batches that have latencies.
func TestObserve(t *testing.T) {
	var got counting
	s := New(nil, 1, nil)
	s.Observe(&got)
	se := newSession(s, deaf{})
	for _, n := range []int{0, 3, 0} {
		se.observe(&chunkwire.Requests{Timings: make([]chunkwire.Timing, n)})
	}
	if got != (counting{calls: 1, timings: 3}) {
		t.Errorf("%+v", got)
	}
}
