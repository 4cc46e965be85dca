package chunkclient

import (
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// timings collects the latencies of a link's reads and writes for its next batch. They include the time in the link's
// queue and on the network, which the chunkserver cannot measure. The zero value is empty.
type timings struct {
	list  []chunkwire.Timing
	began []time.Time
}

// add records a call of a host that has just succeeded, unless the list is full.
func (t *timings) add(c *Call) {
	r := &c.Request
	if r.Op != chunkwire.Read && r.Op != chunkwire.Write || r.Initiator.Bulk() || len(t.list) == chunkwire.TimingsMax {
		return
	}
	t.began = append(t.began, c.began)
	t.list = append(t.list, chunkwire.Timing{Took: time.Since(c.began), Write: r.Op == chunkwire.Write, Large: r.Length >= chunkwire.LargeMin})
}

// moveTo adds the list to a batch, and empties it.
func (t *timings) moveTo(f *stream.Frame, now time.Time) {
	for i, began := range t.began {
		t.list[i].Age = now.Sub(began)
	}
	chunkwire.AppendTimings(f, t.list)
	t.list = t.list[:0]
	t.began = t.began[:0]
}
