package quiesce

import (
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// neighboursEvery is the number of beats after which the list of recipients is refreshed.
const neighboursEvery = 16

// Run sends a beat to every neighbour once per period and reports lost processes, until ctx is done. The three
// callbacks must not block.
func (p *Liveness) Run(
	ctx context.Context, clock *sched.Clock, period time.Duration,
	neighbours func() []layout.ChunkserverID, send func(layout.ChunkserverID, Incarnation), lost func(layout.ChunkserverID),
) {
	bell := clock.NewBell()
	var to []layout.ChunkserverID
	for n := 0; ; n++ {
		bell.Wait(ctx, clock.Now()+period) // a full period from now: missed periods are not made up
		if ctx.Err() != nil {
			return
		}
		for _, cs := range p.Tick() {
			lost(cs)
		}
		if n%neighboursEvery == 0 {
			to = neighbours()
		}
		for _, cs := range to {
			send(cs, p.Own())
		}
	}
}
