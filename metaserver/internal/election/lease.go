package election

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// marginShare: a lease is trusted until TTL/marginShare before it can expire. The margin covers clock drift, and
// responses that were checked just before the deadline.
const marginShare = 5

// renewShare: a renewal is sent every TTL/renewShare, whether or not earlier ones were acknowledged. A leader election
// in etcd may therefore take most of the TTL, even if the old leader hangs.
const renewShare = 10

// lateShare: if no renewal sent in the last TTL/lateShare was acknowledged, further ones go to all members. etcd may
// have elected a leader that the current member does not know about.
const lateShare = 5

// errExpired means that etcd no longer has a lease.
var errExpired = errors.New("election: the lease has expired")

// lease is a lease in etcd.
type lease struct {
	id  clientv3.LeaseID
	ttl time.Duration
	// took is how long etcd needed to grant it.
	took time.Duration

	mu struct {
		sync.Mutex
		// sent is when the last acknowledged renewal was sent, on the monotonic clock.
		sent time.Time
	}
}

// grant returns a new lease. It chooses the id, so that all attempts create only one.
func grant(ctx context.Context, etcd *etcdclient.Client, ttl time.Duration) (*lease, error) {
	q := &pb.LeaseGrantRequest{ID: 1 + rand.Int64N(math.MaxInt64), TTL: int64(ttl / time.Second)}
	sent := time.Now()
	granted, err := etcdclient.Write(ctx, etcd, func(ctx context.Context, c *clientv3.Client) (int64, error) {
		r, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(ctx, q)
		return r.GetTTL(), rpctypes.Error(err)
	})
	if err != nil && !errors.Is(err, rpctypes.ErrLeaseExist) {
		return nil, err
	}
	ttl = max(ttl, time.Duration(granted)*time.Second) // etcd has a minimum
	l := &lease{id: clientv3.LeaseID(q.GetID()), ttl: ttl, took: time.Since(sent)}
	l.renewed(sent)
	return l, nil
}

// renewed records that a renewal sent at the given time was acknowledged.
func (l *lease) renewed(sent time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if sent.After(l.mu.sent) {
		l.mu.sent = sent
	}
}

// age returns the time since the last acknowledged renewal was sent.
func (l *lease) age() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.mu.sent)
}

// trusted returns the age up to which the lease is certain not to have expired.
func (l *lease) trusted() time.Duration { return l.ttl - l.ttl/marginShare }

// awaitAge waits until the lease has the given age, or ctx is done.
func (l *lease) awaitAge(ctx context.Context, age time.Duration) error {
	for l.age() < age {
		if err := wait.Sleep(ctx, age-l.age()); err != nil {
			return err
		}
	}
	return nil
}

// renewals renews a lease until ctx is done, and ends the term if the election key is gone.
func (t *Term) renewals(ctx context.Context, l *lease) {
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(l.ttl / renewShare)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		wg.Go(func() {
			err := t.renew(ctx, l)
			if errors.Is(err, errLost) {
				t.End()
			}
		})
	}
}

// renew sends one renewal, and waits for as long as an acknowledgement is of use. Fewer than renewShare are thus in flight.
func (t *Term) renew(ctx context.Context, l *lease) error {
	sent := time.Now()
	ask := t.etcd.Once
	if l.age() > l.ttl/lateShare {
		ask = t.etcd.All
	}
	err := ask(ctx, l.trusted(), func(ctx context.Context, c *clientv3.Client) error { return t.renewAt(ctx, c, l) })
	if err == nil {
		l.renewed(sent)
	}
	return err
}

// renewAt renews a lease through one member. A deposed leader of etcd may still acknowledge a keep-alive request, so the
// request counts only if a later linearizable read finds the same raft term.
func (t *Term) renewAt(ctx context.Context, c *clientv3.Client, l *lease) error {
	for {
		kept, err := l.keepAlive(ctx, c)
		if errors.Is(err, etcdclient.ErrTokenExpired) { // common with a member that has not been used for a few minutes
			kept, err = l.keepAlive(ctx, c)
		}
		if err != nil && !errors.Is(err, errExpired) { // the key may have moved to the other lease
			return err
		}
		read, checkErr := t.check(ctx, c)
		if checkErr != nil || err != nil || kept.GetRaftTerm() == read.GetRaftTerm() {
			return cmp.Or(checkErr, err)
		}
	}
}

// keepAlive sends one keep-alive request to one member. The etcd client's KeepAliveOnce is unsuitable because it retries
// without a pause while the member is down.
func (l *lease) keepAlive(ctx context.Context, c *clientv3.Client) (*pb.ResponseHeader, error) {
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(l.id)}); err != nil && !errors.Is(err, io.EOF) { // Recv returns the reason
		return nil, err
	}
	r, err := stream.Recv()
	switch {
	case err != nil:
		return nil, err
	case r.GetTTL() <= 0:
		return nil, errExpired
	}
	return r.GetHeader(), nil
}
