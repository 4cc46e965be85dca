package volume

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/clock"
)

const (
	// beatEvery is how often Watch looks at the clock. More than hangMin without a look is a hang.
	beatEvery, hangMin = 100 * time.Millisecond, time.Second
)

// hangs counts how often the process hung: was stopped or suspended, or did not get to run. Meanwhile its initiators
// may have given up their commands and gone elsewhere. Only the clock tells of a hang, so every sender looks at it
// first.
type hangs struct {
	clock *clock.Clock
	beat  atomic.Int64 // when Watch looked at the clock last; 0: Watch does not run
	seen  atomic.Uint64
}

// count returns how often the process hung until now.
func (g *hangs) count() uint64 {
	if beat, now := g.beat.Load(), g.now(); beat != 0 && now-beat > int64(hangMin) {
		g.seen.Add(1) // before the new beat, so that its readers find this. Counting a hang more than once does no harm
		g.beat.CompareAndSwap(beat, now)
	}
	return g.seen.Load()
}

// now is the time of the clock, in nanoseconds.
func (g *hangs) now() int64 { return int64(g.clock.Now()) }

// look takes now, which Watch has just read from the clock, as the beat. It does not read the clock again: a hang
// between the two readings would not be counted.
func (g *hangs) look(now int64) {
	if beat := g.beat.Load(); beat != 0 && now-beat > int64(hangMin) {
		g.seen.Add(1)
	}
	g.beat.Store(now)
}

// Hangs returns how often the process hung until now.
func (c *Client) Hangs() uint64 { return c.hangs.count() }

// Watch has the client's handles notice that the process hung, until ctx ends: an operation that is not on its way by then has to
// be proven anew. It returns the error of ctx.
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
