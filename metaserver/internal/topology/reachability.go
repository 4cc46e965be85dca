package topology

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The metaserver probes chunkservers at their registered addresses, to find those that are up but unreachable
// (Reachability) and those that are running but send no heartbeats (PresenceProber).
//
// A heartbeat comes from the chunkserver, so it says nothing about the other direction. The address may be mistyped,
// belong to another chunkserver, or be behind a firewall. Gateways and other chunkservers use the same address.

const (
	// probeEvery is the pause between two rounds. A round connects to each chunkserver once.
	probeEvery = 5 * time.Second
	// probeTimeout is how long an attempt waits for an answer. It outlasts an outage of 3 s, or two of them could fail two rounds in a row.
	probeTimeout = 4 * time.Second
	// probeConcurrency bounds the concurrent attempts.
	probeConcurrency = 16
	// probeFailures is the number of consecutive failures before a chunkserver is reported, because it may just be
	// restarting.
	probeFailures = 2
)

// Reachability tracks the chunkservers that cannot be reached. The zero value is empty.
type Reachability struct {
	// Identity authenticates this machine to the chunkservers. It may be nil.
	Identity *trust.Identity

	mu     sync.Mutex
	failed map[layout.ChunkserverID]probeFailure
}

type probeFailure struct {
	address, cause string
	times          int
}

// Run probes the chunkservers that up returns, in rounds, until ctx is done.
func (w *Reachability) Run(ctx context.Context, cluster [16]byte, up func() map[layout.ChunkserverID]string) error {
	step := func(ctx context.Context) error {
		w.round(ctx, cluster, up())
		return nil
	}
	return metastore.Loop{Every: probeEvery, StepFirst: true, Step: step}.Run(ctx)
}

func (w *Reachability) round(ctx context.Context, cluster [16]byte, up map[layout.ChunkserverID]string) {
	now := make(map[layout.ChunkserverID]probeFailure)
	var mu sync.Mutex // guards now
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

// ask returns why a chunkserver is unreachable, or "" if it is reachable.
func (w *Reachability) ask(ctx context.Context, cluster [16]byte, id layout.ChunkserverID, address string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	hello := stream.Hello{Purpose: stream.Chunk, Cluster: cluster, To: id}
	c, err := stream.Dial(ctx, w.Identity, address, hello, 0)
	for stream.IsTimeout(err) && ctx.Err() == nil { // Dial gives up sooner
		c, err = stream.Dial(ctx, w.Identity, address, hello, 0)
	}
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

// Unreachable returns the unreachable chunkservers, with the reason for each.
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
