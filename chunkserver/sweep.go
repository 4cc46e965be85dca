package chunkserver

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/throttle"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const (
	// sweepEvery is the interval between checks for dropped versions.
	sweepEvery = time.Second
	// sweepPauseFactor throttles the sweep under host load: it pauses for this multiple of each step's duration.
	sweepPauseFactor = 9
)

// sweep frees the blocks of dropped versions until ctx is done. Each step runs on the copyset's applier, between two
// entries.
func (s *Server) sweep(ctx context.Context, p *parts) {
	yield := throttle.New(sweepPauseFactor)
	for rest := sweepEvery; wait.Sleep(ctx, rest) == nil; {
		rest = sweepEvery
		for id, g := range p.host.Groups() {
			c, err := p.store.Copyset(id)
			if err != nil {
				continue // it was removed
			}
			for _, v := range c.History().Unswept() {
				took := make(chan time.Duration, 1)
				err := g.Own(ctx, func(c *blockstore.Copyset) error {
					defer func(began time.Time) { took <- time.Since(began) }(time.Now())
					return c.History().Sweep(v, blockstore.SweepLeaves)
				})
				if err != nil { // the copyset reports its own failure
					s.log.Debug("cannot sweep a dropped version", zap.Uint64("copyset", uint64(id)), zap.Error(err))
					break
				}
				rest = 0
				if wait.Sleep(ctx, yield.Pause(time.Now(), <-took, sweepEvery, scrubDisk{p}.Requests())) != nil {
					return
				}
			}
		}
	}
}
