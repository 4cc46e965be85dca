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

// sweep frees the blocks of dropped versions, and completes the change lists of versions that were stored
// without them, until ctx is done.
func (s *Server) sweep(ctx context.Context, p *parts) {
	yield := throttle.New(sweepPauseFactor)
	for rest := sweepEvery; wait.Sleep(ctx, rest) == nil; {
		rest = sweepEvery
		for id, g := range p.host.Groups() {
			c, err := p.store.Copyset(id)
			if err != nil {
				continue // it was removed
			}
			for _, step := range sweepSteps(c.History(), p.host.Full()) {
				took := make(chan time.Duration, 1)
				err := g.Own(ctx, func(c *blockstore.Copyset) error {
					defer func(began time.Time) { took <- time.Since(began) }(time.Now())
					return step(c.History())
				})
				if err != nil { // the copyset reports its own failure
					s.log.Debug("cannot sweep the versions of a copyset", zap.Uint64("copyset", uint64(id)), zap.Error(err))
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

// sweepSteps returns the next step for each volume of a copyset that has work. Each runs on the copyset's applier,
// between two entries. Change lists take space, so they wait while the disk is full.
func sweepSteps(h blockstore.History, full bool) (steps []func(blockstore.History) error) {
	for _, v := range h.Unswept() {
		steps = append(steps, func(h blockstore.History) error { return h.Sweep(v, blockstore.SweepLeaves) })
	}
	if full {
		return steps
	}
	for _, v := range h.Unlisted() {
		steps = append(steps, func(h blockstore.History) error { return h.ListChanges(v, blockstore.SweepLeaves) })
	}
	return steps
}
