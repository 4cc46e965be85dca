package chunkrpc

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

type counting struct{ timings, unmeasured int }

func (c *counting) Timings(t []chunkwire.Timing) { c.timings += len(t) }
func (c *counting) Unmeasured()                  { c.unmeasured++ }

// TestObserve: only a client that keeps reading or writing without ever reporting a latency counts as unmeasured.
func TestObserve(t *testing.T) {
	for name, x := range map[string]struct {
		request chunkwire.Request
		timings int
		want    counting
	}{
		"an older gateway": {chunkwire.Request{Op: chunkwire.Read}, 0, counting{0, 2}},
		"a gateway":        {chunkwire.Request{Op: chunkwire.Write}, 3, counting{3, 0}},
		"a metaserver":     {chunkwire.Request{Op: chunkwire.Hold}, 0, counting{}},
		"a worker":         {chunkwire.Request{Op: chunkwire.Write, Initiator: layout.FirstBulkInitiator}, 0, counting{}},
	} {
		var got counting
		s := New(nil, 1, nil)
		s.Observe(&got)
		se := newSession(s, deaf{})
		for i := range unmeasuredMin + 1 {
			batch := &chunkwire.Requests{List: []chunkwire.Request{x.request}}
			if i == 5 {
				batch.Timings = make([]chunkwire.Timing, x.timings)
			}
			se.observe(batch)
		}
		if got != x.want {
			t.Errorf("%s: %+v, want %+v", name, got, x.want)
		}
	}
}
