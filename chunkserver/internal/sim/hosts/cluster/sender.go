package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// addressed is a command of the mover for a copyset.
type addressed struct {
	copyset layout.CopysetID
	command copyset.Command
}

// errRejected means that a copyset has rejected a step of a switch.
var errRejected = errors.New("a copyset has rejected the step")

const (
	// lateMax is the longest time for which a request is in transit (rule 8). One in lateOneIn of the mover's is slow.
	lateMax, lateOneIn = 2 * time.Second, 40
	// sendMax limits the wait for the responses to commands, and resendPause is the time until a retry.
	sendMax, resendPause = 5 * time.Second, 200 * time.Millisecond
)

var stepOps = map[cut.Step]copyset.Op{cut.Pause: copyset.OpPause, cut.Seal: copyset.OpSeal, cut.Keep: copyset.OpKeep, cut.Drop: copyset.OpDrop}

// sender returns the sender of the steps of switch n of a copy.
func (m *mover) sender(from *layout.Map, n uint64) cut.Sender {
	return func(ctx context.Context, step cut.Step, most time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, most)
		defer cancel()
		id := from.CopyID()
		c := copyset.Command{Op: stepOps[step], Chunk: layout.ChunkID{Volume: id}, Seq: layout.Seq(n)}
		switch step {
		case cut.Wake:
			return m.raiseAccess(ctx, from, 1)
		case cut.Seal:
			if m.cl.opts.Bug == SwitchUnsealed {
				return nil
			}
			c.Payload = cut.Successor(m.to.CopyID())
		case cut.Keep, cut.Drop:
			c.Chunk.Volume = 0
			c.Payload = cut.Volumes([]layout.VolumeID{id})
		}
		return m.toAll(ctx, from, c)
	}
}

// toAll sends a command to all copysets of a copy.
func (m *mover) toAll(ctx context.Context, at *layout.Map, c copyset.Command) error {
	var all []addressed
	for _, id := range copysetsOf(at) {
		all = append(all, addressed{id, c})
	}
	return m.send(ctx, all)
}

// send sends commands concurrently, and waits until all have succeeded or one has failed. After a mishap only some of them
// are sent.
func (m *mover) send(ctx context.Context, all []addressed) error {
	ctx, cancel := context.WithTimeout(ctx, sendMax)
	defer cancel()
	mishap := m.mishap()
	if mishap != nil {
		all = all[:m.rand.IntN(len(all)+1)]
	}
	if ctx.Err() != nil {
		return errors.Join(mishap, context.Cause(ctx))
	}
	results := make(chan error, len(all))
	for _, a := range all {
		transit := Drawn(m.rand, hopMin, commitMax)
		if !m.cl.calm() && m.rand.IntN(lateOneIn) == 0 {
			transit = Drawn(m.rand, hopMin, lateMax)
		}
		m.cl.Tasks.Go(func() { results <- m.cl.Copysets[a.copyset-1].call(ctx, a.command, transit) })
	}
	if mishap != nil {
		return mishap
	}
	for range all {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// call sends a command of the mover until it has an outcome. A request may arrive after ctx is done.
func (g *Copyset) call(ctx context.Context, c copyset.Command, transit time.Duration) error {
	for {
		response := make(chan chunkwire.Result, 1)
		g.cl.After(transit, func() {
			g.cl.Mu.Lock()
			defer g.cl.Mu.Unlock()
			if g.Leader == 0 || g.cl.Servers[g.Leader-1].until > g.cl.Now() {
				response <- chunkwire.Result{Status: chunkwire.NotReady}
				return
			}
			g.proposeLocked(&proposal{c, func(r chunkwire.Result) { response <- r }})
		})
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case r := <-response:
			switch {
			case r.Status == chunkwire.OK, c.Op == copyset.OpRaiseAccess && r.AccessGeneration == layout.DeletedAccess:
				return nil
			case r.Status == chunkwire.StaleCut:
				return errRejected
			case r.Status != chunkwire.NotReady && r.Status != chunkwire.Busy:
				return fmt.Errorf("copyset %d: op %d has status %d", g.ID, c.Op, r.Status)
			}
		}
		if err := sleep(ctx, resendPause); err != nil {
			return err
		}
	}
}
