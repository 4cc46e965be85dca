package topology

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The metaserver asks chunkservers at the addresses that they registered. It finds the ones that are up and can not be
// reached (Reachability), and the ones that run and send no heartbeats (PresenceProber).
//
// A heartbeat comes from the chunkserver, so it says nothing about the other direction. The address may be mistyped,
// belong to another chunkserver, or be behind a firewall. Gateways and other chunkservers use the same address.

const (
	// probeEvery is the pause between two rounds. A round connects to each chunkserver once.
	probeEvery = 5 * time.Second
	// probeTimeout bounds one attempt, probeConcurrency the attempts at the same time.
	probeTimeout     = 2 * time.Second
	probeConcurrency = 16
	// probeFailures is the number of failed attempts in a row before a report: a chunkserver may just be starting again.
	probeFailures = 2
)

// Reachability records the chunkservers that were not reached. The zero value is empty.
type Reachability struct {
	// Identity shows this machine to the chunkservers; it may be nil.
	Identity *trust.Identity

	mu     sync.Mutex
	failed map[layout.ChunkserverID]probeFailure
}

type probeFailure struct {
	address, cause string
	times          int
}

// Run connects to the chunkservers that up returns, in rounds, until ctx ends.
func (w *Reachability) Run(ctx context.Context, cluster [16]byte, up func() map[layout.ChunkserverID]string) error {
	pause := time.NewTicker(probeEvery)
	defer pause.Stop()
	for {
		w.round(ctx, cluster, up())
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-pause.C:
		}
	}
}

func (w *Reachability) round(ctx context.Context, cluster [16]byte, up map[layout.ChunkserverID]string) {
	now := make(map[layout.ChunkserverID]probeFailure)
	var mu sync.Mutex // of now
	var g errgroup.Group
	g.SetLimit(probeConcurrency)
	for id, address := range up {
		g.Go(func() error {
			if cause := w.ask(ctx, cluster, id, address); cause != "" {
				mu.Lock()
				defer mu.Unlock()
				now[id] = probeFailure{address: address, cause: cause}
			}
			return nil
		})
	}
	_ = g.Wait()
	if ctx.Err() != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, f := range now {
		if old := w.failed[id]; old.address == f.address {
			f.times = old.times
		}
		f.times++
		now[id] = f
	}
	w.failed = now
}

// ask returns the reason why a chunkserver is not reached, empty if it is.
func (w *Reachability) ask(ctx context.Context, cluster [16]byte, id layout.ChunkserverID, address string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	c, err := stream.Dial(ctx, w.Identity, address, stream.Hello{Purpose: stream.Chunk, Cluster: cluster, To: id}, 0)
	if err == nil {
		c.Close()
		return ""
	}
	var refused *stream.RefusedError
	if errors.As(err, &refused) && !slices.Contains([]stream.Code{stream.Forbidden, stream.BadCluster, stream.BadChunkserver}, refused.Code) {
		return ""
	}
	return stream.Cause(err)
}

// Unreachable returns the chunkservers that are not reached, each with the reason.
func (w *Reachability) Unreachable() map[layout.ChunkserverID]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[layout.ChunkserverID]string{}
	for id, f := range w.failed {
		if f.times >= probeFailures {
			out[id] = f.cause
		}
	}
	return out
}
