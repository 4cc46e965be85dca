package election

import (
	"context"
	"errors"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
)

// A renewal waits for etcd's syncs, so a lease of a few seconds cannot be kept on slow disks. But a long lease delays the
// failover. The election key therefore moves between two leases, and keeps its CreateRevision:
//
//	short lease ── no renewal acknowledged for half its TTL ──► long lease
//	     ▲                                                          │
//	     └────────────── a write is not slow ───────────────────────┘
//
// The long lease is granted and renewed in advance, so that the move is a single write. It is sent before the short
// lease expires, and thus usually precedes the expiry in etcd's log, however slow etcd is. Each move requires the key's
// last ModRevision, so a delayed one has no effect after a later one.

const (
	// longTTL is the least time to live of the long lease. With syncs of 2 s, a renewal can take more than 20 s.
	longTTL = time.Minute
	// probeShare: after a slow write, the next one that tests etcd's speed waits probeShare times as long, at most longTTL.
	probeShare = 15
)

// chooseLease creates the key and moves it between the leases, until the key is gone or ctx is done.
func (t *Term) chooseLease(ctx context.Context) error {
	for took := t.long.took; ; {
		if took < etcdclient.SlowWrite {
			err := t.useShortLease(ctx)
			if t.final(ctx, err) {
				return err
			}
			if err := wait.Sleep(ctx, retryPause); err != nil {
				return err
			}
		}
		began := time.Now()
		err := t.attach(ctx, t.long) // it creates the key, or tests etcd's speed
		if t.final(ctx, err) {
			return err
		}
		took = time.Since(began)
		if err != nil {
			took = longTTL
		}
		if took >= etcdclient.SlowWrite {
			if err := wait.Sleep(ctx, min(probeShare*took, longTTL)); err != nil {
				return err
			}
		}
	}
}

// final reports whether err ends the term. A key that exists can stay where it is if etcd rejects a write, for example
// because it is full.
func (t *Term) final(ctx context.Context, err error) bool {
	return err != nil && (errors.Is(err, errLost) || ctx.Err() != nil || t.Revision() == 0)
}

// useShortLease moves the key to a new short lease, and back to the long one when the renewals are late. A lease is never
// used twice, because etcd may still be about to revoke it.
func (t *Term) useShortLease(ctx context.Context) error {
	short, err := grant(ctx, t.etcd, t.ttl)
	if err != nil || short.took >= etcdclient.SlowWrite {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	renewing, stop := context.WithCancel(ctx)
	defer stop()
	wg.Go(func() { t.renewals(renewing, short) })
	t.setShort(short)
	err = t.attach(ctx, short)
	if t.final(ctx, err) {
		return err
	}
	for {
		if err := short.awaitAge(ctx, short.ttl/2); err != nil {
			return err
		}
		err := t.attach(ctx, t.long)
		if t.final(ctx, err) {
			return err
		}
		if err == nil {
			break
		}
		if err := wait.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
	t.setShort(nil)
	t.log.Info("etcd is slow to renew the lease: using a longer one until it is fast again", zap.Duration("lease", t.long.ttl))
	return nil
}

func (t *Term) setShort(l *lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.short = l
}

// attach writes the key with a lease. The first call creates the key. After a success, no earlier attempt of this or
// another call can take effect.
func (t *Term) attach(ctx context.Context, l *lease) error {
	for {
		r, _, err := t.etcd.Commit(ctx, etcdclient.Txn{
			If:   []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(t.key), "=", t.modified)},
			Then: []clientv3.Op{clientv3.OpPut(t.key, t.value, clientv3.WithLease(l.id)), clientv3.OpGet(t.key)},
			Else: []clientv3.Op{clientv3.OpGet(t.key)},
		})
		if err != nil {
			return err
		}
		kvs := r.Responses[len(r.Responses)-1].GetResponseRange().GetKvs()
		if len(kvs) != 1 {
			return errKeyGone
		}
		if err := t.join(kvs[0].CreateRevision); err != nil {
			return err
		}
		t.modified = kvs[0].ModRevision
		if kvs[0].Lease == int64(l.id) {
			return nil
		}
	}
}

// join records the key's CreateRevision. It fails if the key had another one before.
func (t *Term) join(revision int64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.revision == 0 {
		t.mu.revision = revision
		close(t.joined)
	}
	if t.mu.revision != revision {
		return errKeyGone
	}
	return nil
}
