package worker

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// link counts and limits the traffic in one direction. It delays whole requests, so the limit holds on average.
type link struct {
	// rate is in bytes per second, and 0 for no limit.
	rate  int64
	bytes prometheus.Counter

	mu struct {
		sync.Mutex
		// free is when the bytes that were admitted so far have passed at the rate.
		free time.Time
	}
}

// admit waits until the bytes before these n have passed.
func (l *link) admit(ctx context.Context, n int) error {
	if l.rate == 0 {
		return nil
	}
	cost := time.Duration(float64(n) / float64(l.rate) * float64(time.Second))
	l.mu.Lock()
	now := time.Now()
	delay := max(l.mu.free.Sub(now), 0)
	l.mu.free = now.Add(delay + cost)
	l.mu.Unlock()
	if wait.Sleep(ctx, delay) == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.free = l.mu.free.Add(-cost)
	return ctx.Err()
}

// meteredBucket counts the traffic of one step, and limits it if the step is a slice. The objects of other steps are
// small, and a user may be waiting for them.
type meteredBucket struct {
	bucket.Bucket
	up, down *link
	limited  bool
	progress *progress
}

// Unwrap gives access to the versions of objects.
func (b *meteredBucket) Unwrap() bucket.Bucket { return b.Bucket }

func (b *meteredBucket) Put(ctx context.Context, name string, data []byte) error {
	return b.send(ctx, b.Bucket.Put, name, data)
}

func (b *meteredBucket) Create(ctx context.Context, name string, data []byte) error {
	return b.send(ctx, b.Bucket.Create, name, data)
}

func (b *meteredBucket) send(ctx context.Context, put func(context.Context, string, []byte) error, name string, data []byte) error {
	if b.limited {
		if err := b.up.admit(ctx, len(data)); err != nil {
			return err
		}
	}
	if err := put(ctx, name, data); err != nil {
		return err
	}
	b.count(b.up, len(data))
	return nil
}

// Get waits after the request, because length is only an upper bound.
func (b *meteredBucket) Get(ctx context.Context, dst []byte, name string, offset, length int64) ([]byte, error) {
	out, err := b.Bucket.Get(ctx, dst, name, offset, length)
	if err != nil {
		return out, err
	}
	b.count(b.down, len(out)-len(dst))
	if b.limited {
		err = b.down.admit(ctx, len(out)-len(dst))
	}
	return out, err
}

func (b *meteredBucket) count(l *link, n int) {
	l.bytes.Add(float64(n))
	b.progress.transferred.Add(uint64(n))
	b.progress.trouble.Store(nil)
}
