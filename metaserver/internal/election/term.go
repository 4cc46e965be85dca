package election

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// marginShare: a term ends TTL/marginShare early. The margin covers clock drift, and responses that were checked just
// before the deadline.
const marginShare = 5

// renewShare: a renewal is sent every TTL/renewShare, whether or not earlier ones were acknowledged. A leader election
// in etcd may therefore take most of the TTL, even if the old leader hangs.
const renewShare = 10

// lateShare: if no renewal sent in the last TTL/lateShare was acknowledged, further ones go to all members. etcd may
// have elected a leader that the current member does not know about.
const lateShare = 5

// renewalsMax limits the renewals in flight.
const renewalsMax = 8

// Term is one candidacy and, if it succeeds, the period as active metaserver that follows.
type Term struct {
	lease clientv3.LeaseID
	etcd  *etcdclient.Client
	ttl   time.Duration
	lost  chan struct{}

	mu struct {
		sync.Mutex
		key      string
		revision int64
		deadline time.Time // on the monotonic clock
		over     bool
	}
}

// Key returns this candidate's election key.
func (t *Term) Key() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.key
}

// Revision returns the CreateRevision of the election key, which is the fence.
func (t *Term) Revision() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.revision
}

// Valid reports whether the term is certain not to have ended. It reads the clock, so it is correct even right after
// the process was stopped and resumed. A transaction still needs the fence, because the term may end after Valid
// returns true.
func (t *Term) Valid() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !t.mu.over && time.Now().Before(t.mu.deadline)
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

// setKey records the election key, which now exists for as long as the term.
func (t *Term) setKey(key string, revision int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.key, t.mu.revision = key, revision
}

// renewed extends the deadline after a renewal sent at the given time was acknowledged.
func (t *Term) renewed(sent time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if d := sent.Add(t.ttl - t.ttl/marginShare); d.After(t.mu.deadline) {
		t.mu.deadline = d
	}
}

func (t *Term) left() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Until(t.mu.deadline)
}

// check reads the election key from one member, and returns errLost if it is gone.
func (t *Term) check(ctx context.Context, c *clientv3.Client) error {
	key, revision := t.Key(), t.Revision()
	if key == "" {
		return nil
	}
	r, err := c.Get(ctx, key)
	if err != nil {
		return err
	}
	if len(r.Kvs) != 1 || r.Kvs[0].CreateRevision != revision || r.Kvs[0].Lease != int64(t.lease) {
		return fmt.Errorf("%w: the election key is gone", errLost)
	}
	return nil
}

// keepAlive renews the lease and calls end when the term is over: the deadline has passed, the lease or the election
// key is gone, or End was called. It also returns when ctx is done.
func (t *Term) keepAlive(ctx context.Context, end context.CancelFunc) {
	defer end()
	defer t.End()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { t.renewals(ctx) })
	// Renewals may hang, so they run in another goroutine than this check of the deadline.
	for {
		left := t.left()
		if left <= 0 {
			return
		}
		timer := time.NewTimer(left)
		select {
		case <-ctx.Done():
		case <-t.lost:
		case <-timer.C:
			continue
		}
		timer.Stop()
		return
	}
}

// renewals sends renewals until ctx is done, and ends the term if the lease or the election key is gone.
func (t *Term) renewals(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, renewalsMax)
	tick := time.NewTicker(t.ttl / renewShare)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		select {
		case slots <- struct{}{}:
		default:
			continue
		}
		wg.Go(func() {
			if errors.Is(t.renew(ctx), errLost) {
				t.End()
			}
			<-slots
		})
	}
}

// renew sends one renewal; an error other than errLost leaves the deadline where it was.
func (t *Term) renew(ctx context.Context) error {
	sent, ask := time.Now(), t.etcd.Once
	if t.left() < t.ttl-t.ttl/marginShare-t.ttl/lateShare {
		ask = t.etcd.All
	}
	err := ask(ctx, t.ttl/2, func(ctx context.Context, c *clientv3.Client) error {
		err := t.sendKeepAlive(ctx, c)
		if errors.Is(err, etcdclient.ErrTokenExpired) { // common with a member that has not been used for a few minutes
			err = t.sendKeepAlive(ctx, c)
		}
		if err != nil {
			return err
		}
		return t.check(ctx, c)
	})
	if err == nil {
		t.renewed(sent)
	}
	return err
}

// sendKeepAlive sends one keep-alive request to one member. The etcd client's KeepAliveOnce is unsuitable because it retries
// without a pause while the member is down.
func (t *Term) sendKeepAlive(ctx context.Context, c *clientv3.Client) error {
	stream, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(t.lease)}); err != nil && !errors.Is(err, io.EOF) { // Recv returns the reason
		return err
	}
	r, err := stream.Recv()
	switch {
	case err != nil:
		return err
	case r.GetTTL() <= 0:
		return fmt.Errorf("%w: it has expired", errLost)
	}
	return nil
}
