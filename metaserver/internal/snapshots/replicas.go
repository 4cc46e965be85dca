package snapshots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Replicas reads the data, differences and space usage of snapshots from the chunkservers, which do not accept user
// tokens. A version never changes, so any replica can serve it, and followers are tried first.

const (
	// replicaTimeout bounds a call to one replica. Callers time out an attempt after 4 s.
	replicaTimeout = 3 * time.Second
	// avoidFor is how long an unresponsive chunkserver is tried last.
	avoidFor = 30 * time.Second
	// replyBytesMax bounds a response, in bytes.
	replyBytesMax = 64 << 20
	// replicaCallsMax bounds the concurrent calls to chunkservers for one admin call.
	replicaCallsMax = 128
	// noChunk is the next chunk when none is left.
	noChunk = ^uint32(0)
)

// Replicas reads versions. It is safe for concurrent use.
type Replicas struct {
	identity *trust.Identity
	where    func(layout.CopysetID) []string
	// reads holds a token for each Read in progress.
	reads chan struct{}
	mu    struct {
		sync.Mutex
		conns map[string]*grpc.ClientConn
		// silent holds the last time at which each address failed to respond.
		silent map[string]time.Time
	}
}

// NewReplicas returns a Replicas. id may be nil. where returns the addresses of a copyset's replicas, with the leader
// last.
func NewReplicas(id *trust.Identity, where func(layout.CopysetID) []string) *Replicas {
	r := &Replicas{identity: id, where: where, reads: make(chan struct{}, readsMax)}
	r.mu.conns, r.mu.silent = map[string]*grpc.ClientConn{}, map[string]time.Time{}
	return r
}

// Close closes all connections. No other call may be in progress or follow.
func (r *Replicas) Close() {
	for _, conn := range r.mu.conns {
		_ = conn.Close() // nothing is lost
	}
}

func (r *Replicas) client(address string) (chunkv1.VersionsClient, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.conns[address] == nil {
		options := append(r.identity.DialOptions(trust.Chunkserver), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(replyBytesMax)))
		conn, err := grpc.NewClient("passthrough:///"+address, options...)
		if err != nil {
			return nil, err
		}
		r.mu.conns[address] = conn
	}
	return chunkv1.NewVersionsClient(r.mu.conns[address]), nil
}

// order returns the addresses of a copyset's replicas in the order in which to try them.
func (r *Replicas) order(c layout.CopysetID) (addresses []string) {
	var last []string
	all := r.where(c)
	if len(all) > 2 && c%2 == 1 { // spread the load across the followers
		all = slices.Concat(all[1:2], all[:1], all[2:])
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range all {
		if time.Since(r.mu.silent[a]) < avoidFor {
			last = append(last, a)
		} else {
			addresses = append(addresses, a)
		}
	}
	return append(addresses, last...)
}

// ask calls f with each replica of a copyset in turn, until f returns nil.
func (r *Replicas) ask(ctx context.Context, c layout.CopysetID, f func(context.Context, chunkv1.VersionsClient) error) error {
	var errs []error
	for _, address := range r.order(c) {
		client, err := r.client(address)
		if err == nil {
			call, cancel := context.WithTimeout(ctx, replicaTimeout)
			err = f(call, client)
			cancel()
		}
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if status.Code(err) == codes.DeadlineExceeded {
			r.mu.Lock()
			r.mu.silent[address] = time.Now()
			r.mu.Unlock()
		}
		errs = append(errs, err)
	}
	switch {
	case len(errs) == 0:
		errs = []error{errors.New("its chunkservers are down")}
	case !slices.ContainsFunc(errs, func(err error) bool { return status.Code(err) != codes.NotFound }):
		return apierr.New(apierr.NotFound, "the replicas of copyset %d that respond do not have the snapshot. Either they are lagging (ashlar copyset show %d), "+
			"or it was deleted, perhaps before the metadata was restored", c, c)
	}
	return apierr.New(apierr.Precondition, "no replica of copyset %d can serve the snapshot: see ashlar copyset show %d. Last error: %s",
		c, c, status.Convert(errs[len(errs)-1]).Message())
}

// parallel calls f concurrently for 0 to n-1. The first error cancels the other calls.
func parallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(replicaCallsMax)
	for i := range n {
		g.Go(func() error { return f(ctx, i) })
	}
	return g.Wait()
}

// errBadReply returns the error for a chunkserver's response that does not match the request.
func errBadReply(format string, args ...any) error {
	return fmt.Errorf("invalid response: "+format, args...)
}
