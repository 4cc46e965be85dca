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

// Replicas reads snapshots from the chunkservers, which know no tokens of users: their data, their differences and
// their space. A version never changes, so any replica serves it, and followers are asked first.

const (
	// replicaTimeout bounds a call to one replica. Callers give an attempt up after 4 s.
	replicaTimeout = 3 * time.Second
	// avoidFor is for how long a chunkserver that did not answer is asked last.
	avoidFor = 30 * time.Second
	// replyBytesMax bounds an answer, in bytes.
	replyBytesMax = 64 << 20
	// replicaCallsMax bounds the calls to chunkservers for one call of an administrator.
	replicaCallsMax = 128
	// noChunk is the next chunk when none is left.
	noChunk = ^uint32(0)
)

// Replicas reads versions. It is safe for use by several goroutines.
type Replicas struct {
	identity *trust.Identity
	where    func(layout.CopysetID) []string
	// reads has a token for each Read that works.
	reads chan struct{}
	mu    struct {
		sync.Mutex
		conns map[string]*grpc.ClientConn
		// silent has the last time at which each address did not answer.
		silent map[string]time.Time
	}
}

// NewReplicas returns Replicas. id may be nil. where returns the addresses of a copyset's replicas, the leader last.
func NewReplicas(id *trust.Identity, where func(layout.CopysetID) []string) *Replicas {
	r := &Replicas{identity: id, where: where, reads: make(chan struct{}, readsMax)}
	r.mu.conns, r.mu.silent = map[string]*grpc.ClientConn{}, map[string]time.Time{}
	return r
}

// Close ends all connections. No call may run, or follow.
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

// order returns the addresses to ask about a copyset.
func (r *Replicas) order(c layout.CopysetID) (addresses []string) {
	var last []string
	all := r.where(c)
	if len(all) > 2 && c%2 == 1 { // followers share the work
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

// ask calls f with one replica of a copyset after the other, until f returns nil.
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
		return apierr.New(apierr.NotFound, "the replicas of copyset %d that answer do not have the snapshot. Either they lag (ashlar copyset show %d), "+
			"or it was deleted, perhaps before the records were restored", c, c)
	}
	return apierr.New(apierr.Precondition, "no replica of copyset %d gives the snapshot: see ashlar copyset show %d. The last one said: %s",
		c, c, status.Convert(errs[len(errs)-1]).Message())
}

// parallel calls f for the numbers below n, many at a time, until one call fails.
func parallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(replicaCallsMax)
	for i := range n {
		g.Go(func() error { return f(ctx, i) })
	}
	return g.Wait()
}

// errBadReply means that the answer of a chunkserver does not fit the request.
func errBadReply(format string, args ...any) error {
	return fmt.Errorf("its answer is wrong: "+format, args...)
}
