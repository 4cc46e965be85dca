package election

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// validEvery is how often While looks for the start or the end of a pause. It is well within the margin of any lease.
const validEvery = 50 * time.Millisecond

// errLost ends a term whose election key is gone, or may be.
var errLost = errors.New("election: the lease is no longer valid")

// errKeyGone is errLost for a key that is certain to be gone.
var errKeyGone = fmt.Errorf("%w: the election key is gone", errLost)

// errPaused interrupts the work of a term that may have ended.
var errPaused = errors.New("election: etcd has not confirmed in time that this metaserver is still active")

// Term is one candidacy and, if it succeeds, the period as active metaserver that follows.
type Term struct {
	etcd *etcdclient.Client
	log  *zap.Logger
	// cluster is etcd's cluster id.
	cluster    uint64
	key, value string
	// ttl is the time to live of a short lease.
	ttl  time.Duration
	long *lease
	// joined is closed once the key exists, and lost by End.
	joined, lost chan struct{}
	// modified is the key's last known ModRevision. The goroutine of chooseLease owns it.
	modified int64

	mu struct {
		sync.Mutex
		// revision is the key's CreateRevision, or 0 before it exists.
		revision int64
		// newest is the highest revision that etcd has reported.
		newest int64
		// short is nil only if the key is certain to be attached to the long lease.
		short *lease
		over  bool
	}
}

// Key returns this candidate's election key.
func (t *Term) Key() string { return t.key }

// Revision returns the CreateRevision of the election key, which is the fence.
func (t *Term) Revision() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.revision
}

// Valid reports whether the term is certain not to have ended. It reads the clock, so it is correct even right after
// the process was stopped and resumed. A transaction still needs the fence, because the term may end after Valid
// returns true. A term that lasts but is not valid is paused, and becomes valid again if etcd confirms its key.
func (t *Term) Valid() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	short := t.mu.short
	return !t.mu.over && t.long.age() < t.long.trusted() && (short == nil || short.age() < short.trusted())
}

// Lasts reports whether the term is valid or paused.
func (t *Term) Lasts() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.mu.over
}

// End ends the term, for example because a fenced transaction was refused.
func (t *Term) End() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.mu.over {
		t.mu.over = true
		close(t.lost)
	}
}

// awaitValid waits until the term is not paused.
func (t *Term) awaitValid(ctx context.Context) error {
	for !t.Valid() {
		if !t.Lasts() {
			return errLost
		}
		if err := wait.Sleep(ctx, validEvery); err != nil {
			return err
		}
	}
	return nil
}

// While calls f as soon as the term is valid, with a context that is canceled when it no longer is.
func (t *Term) While(ctx context.Context, f func(context.Context) error) error {
	if err := t.awaitValid(ctx); err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	valid, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		for wait.Sleep(valid, validEvery) == nil {
			if !t.Valid() {
				cancel()
			}
		}
	})
	err := f(valid)
	if err != nil && valid.Err() != nil && ctx.Err() == nil {
		return errPaused
	}
	return err
}

// check reads the election key from one member. It returns errLost if the key is gone, or if etcd was restored from a
// backup that contains the key.
func (t *Term) check(ctx context.Context, c *clientv3.Client) (*pb.ResponseHeader, error) {
	t.mu.Lock()
	revision := t.mu.revision
	newest := t.mu.newest
	t.mu.Unlock()
	r, err := c.Get(ctx, t.key)
	switch {
	case err != nil:
		return nil, err
	case r.Header.GetClusterId() != t.cluster || r.Header.GetRevision() < newest:
		return nil, fmt.Errorf("%w: etcd has been replaced", errLost)
	case revision != 0 && (len(r.Kvs) != 1 || r.Kvs[0].CreateRevision != revision):
		return nil, errKeyGone
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.newest = max(t.mu.newest, r.Header.GetRevision())
	return r.Header, nil
}

// keep creates the election key and keeps it in etcd. It ends the term and returns the reason when the key is gone, the
// long lease may have expired, End was called or ctx is done.
func (t *Term) keep(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer t.End()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() { t.renewals(ctx, t.long) })
	wg.Go(func() { cancel(t.chooseLease(ctx)) })
	wg.Go(func() {
		_ = t.long.awaitAge(ctx, t.long.trusted()) // it fails only if ctx already has a cause
		cancel(errLost)
	})
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-t.lost:
		return errLost
	}
}

// leases returns the leases to which the key may be attached, the more likely one first.
func (t *Term) leases() []clientv3.LeaseID {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.short == nil {
		return []clientv3.LeaseID{t.long.id}
	}
	return []clientv3.LeaseID{t.mu.short.id, t.long.id}
}
