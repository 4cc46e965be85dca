package volume

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/clock"
)

const (
	// beatEvery is how often Watch reads the clock. A gap of more than hangMin counts as a hang.
	beatEvery, hangMin = 100 * time.Millisecond, time.Second
)

// hangs counts how often the process hung: was stopped, suspended or starved of CPU. Its initiators may have given up
// on their commands and failed over in the meantime. The clock reveals a hang, so every sender checks it first.
type hangs struct {
	clock *clock.Clock
	beat  atomic.Int64 // when Watch last read the clock; 0 if Watch is not running
	seen  atomic.Uint64
	// streamEnds counts the calls of CountStreamEnd.
	streamEnds atomic.Uint64
}

// count returns the number of hangs so far.
func (g *hangs) count() uint64 {
	if beat, now := g.beat.Load(), g.now(); beat != 0 && now-beat > int64(hangMin) {
		g.seen.Add(1) // before the new beat, so that its readers see this; counting a hang twice is harmless
		g.beat.CompareAndSwap(beat, now)
	}
	return g.seen.Load()
}

// now returns the clock's time in nanoseconds.
func (g *hangs) now() int64 { return int64(g.clock.Now()) }

// look stores now, which Watch has just read from the clock, as the beat. It must not read the clock again, or a hang
// between the two readings would be missed.
func (g *hangs) look(now int64) {
	if beat := g.beat.Load(); beat != 0 && now-beat > int64(hangMin) {
		g.seen.Add(1)
	}
	g.beat.Store(now)
}

// Hangs returns how often the process has hung so far.
func (c *Client) Hangs() uint64 { return c.hangs.count() }

// CountHang counts a pause as a hang, however short it was.
func (c *Client) CountHang() { c.hangs.seen.Add(1) }

// CountStreamEnd reports that a stream to a chunkserver has ended, which is the only sign of a hang in which the clock stood
// still. The mutations that have begun need a new liveness check. Reads and later commands need none: streams end whenever
// a chunkserver restarts, and each check costs boot firmware one of its two tries.
func (c *Client) CountStreamEnd() { c.hangs.streamEnds.Add(1) }

// Watch detects hangs of the process until ctx is done, and returns the error of ctx. After a hang, an operation that
// has not been sent yet needs a new liveness check.
func (c *Client) Watch(ctx context.Context) error {
	tick := time.NewTicker(beatEvery)
	defer tick.Stop()
	defer c.hangs.beat.Store(0)
	for {
		c.hangs.look(c.hangs.now())
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
