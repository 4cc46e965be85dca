// Package qos meters the I/O of each volume on a gateway.
//
// An operation reads the clock twice and updates four counters, without a lock. The counters only increase, so each
// reader computes its own differences.
package qos

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/latency"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Direction distinguishes reads from operations that modify a volume.
type Direction int

// The directions.
const (
	Read Direction = iota
	Write
)

// start is the origin of the meters' clock. time.Since(start) reads only the monotonic clock.
var start = time.Now()

// Meter counts the operations of one volume.
type Meter struct {
	begun      atomic.Uint64
	bytes      [2]atomic.Uint64
	took, held atomic.Int64
	ended      [2][latency.Buckets]atomic.Uint64
}

// Begin counts an operation as waiting, and returns the argument for End.
func (m *Meter) Begin() time.Duration {
	m.begun.Add(1)
	return time.Since(start)
}

// End counts an operation as done.
func (m *Meter) End(began time.Duration, d Direction, bytes int) {
	took := time.Since(start) - began
	m.bytes[d].Add(uint64(bytes))
	m.took.Add(int64(took))
	m.ended[d][latency.Bucket(took)].Add(1)
}

// Held adds the time for which an operation was throttled.
func (m *Meter) Held(d time.Duration) { m.held.Add(int64(d)) }

// Counts is a snapshot of a Meter.
type Counts struct {
	Operations, Bytes [2]uint64 // by Direction
	// Waiting is the number of operations in flight.
	Waiting    uint64
	Took, Held time.Duration
	Latencies  [latency.Buckets]uint64
}

// counts returns nil before the first operation.
func (m *Meter) counts() *Counts {
	if m.begun.Load() == 0 {
		return nil
	}
	c := &Counts{Took: time.Duration(m.took.Load()), Held: time.Duration(m.held.Load())}
	for d := range m.ended {
		c.Bytes[d] = m.bytes[d].Load()
		for i := range m.ended[d] {
			n := m.ended[d][i].Load()
			c.Operations[d] += n
			c.Latencies[i] += n
		}
	}
	c.Waiting = m.begun.Load() - c.Operations[Read] - c.Operations[Write] // last, so that it counts all that have ended
	return c
}

// Since returns the difference between c and before, which may be nil.
func (c Counts) Since(before *Counts) Counts {
	if before == nil || before.Took > c.Took { // the volume has a new Meter
		return c
	}
	for d := range c.Operations {
		c.Operations[d] -= min(before.Operations[d], c.Operations[d])
		c.Bytes[d] -= min(before.Bytes[d], c.Bytes[d])
	}
	for i := range c.Latencies {
		c.Latencies[i] -= min(before.Latencies[i], c.Latencies[i])
	}
	c.Took -= before.Took
	c.Held = max(c.Held-before.Held, 0)
	return c
}

// Meters holds a Meter for each volume that a host has opened. The zero value is empty.
type Meters struct {
	mu  sync.Mutex
	all map[layout.VolumeID]*Meter
	// forgotten has the latencies of the volumes that Keep has removed.
	forgotten Counts
}

// Of returns the Meter of a volume.
func (ms *Meters) Of(id layout.VolumeID) *Meter {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.all == nil {
		ms.all = map[layout.VolumeID]*Meter{}
	}
	if ms.all[id] == nil {
		ms.all[id] = &Meter{}
	}
	return ms.all[id]
}

// Keep removes the volumes that are no longer exported.
func (ms *Meters) Keep(exported func(layout.VolumeID) bool) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for id, m := range ms.all {
		if !exported(id) {
			ms.forgotten.addLatencies(m.counts())
			delete(ms.all, id)
		}
	}
}

// Counts returns the counts of the volumes that have had an operation.
func (ms *Meters) Counts() map[layout.VolumeID]*Counts {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	out := map[layout.VolumeID]*Counts{}
	for id, m := range ms.all {
		if c := m.counts(); c != nil {
			out[id] = c
		}
	}
	return out
}

// Total returns Took and Latencies summed over all volumes. It includes removed volumes, so it never decreases.
func (ms *Meters) Total() *Counts {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	total := ms.forgotten
	for _, m := range ms.all {
		total.addLatencies(m.counts())
	}
	return &total
}

// addLatencies adds Took and Latencies of other, which may be nil.
func (c *Counts) addLatencies(other *Counts) {
	if other == nil {
		return
	}
	c.Took += other.Took
	for i, n := range other.Latencies {
		c.Latencies[i] += n
	}
}
