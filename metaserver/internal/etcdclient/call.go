package etcdclient

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// attemptMax is the time without a response after which a call is also sent to the next member.
	attemptMax = time.Second
	// aloneMax replaces attemptMax when there is only one member.
	aloneMax = 5 * time.Second
	// intervalMax limits the time between two attempts, which doubles whenever all members have been asked.
	intervalMax = 8 * time.Second
	// abandonAfter is when an attempt is canceled. It bounds the attempts that are in flight while etcd hangs.
	abandonAfter = time.Minute
	// attemptPause is the time between a failed attempt and the next one.
	attemptPause = 50 * time.Millisecond
)

// SlowWrite is the duration of a write from which etcd counts as slow.
const SlowWrite = 500 * time.Millisecond

// Attempt sends a call to one member. Several attempts of one call may run at the same time.
type Attempt[T any] func(context.Context, *clientv3.Client) (T, error)

// Read makes attempts until one gets a response or ctx is done. It returns after all attempts have returned.
func Read[T any](ctx context.Context, m *Client, f Attempt[T]) (T, error) {
	return call(ctx, m, attemptMax, f)
}

// Write is Read for a call that etcd has to store, and that may take effect more than once. Each attempt costs etcd a
// sync, so Write waits at least twice as long as the previous write took before it makes another.
func Write[T any](ctx context.Context, m *Client, f Attempt[T]) (T, error) {
	began := time.Now()
	value, err := call(ctx, m, max(attemptMax, 2*m.writes.last()), f)
	if !transient(err) {
		m.writes.add(time.Since(began))
	}
	return value, err
}

// Get reads keys with Read.
func (m *Client) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return Read(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.GetResponse, error) {
		return c.Get(ctx, key, opts...)
	})
}

// result is the outcome of an attempt.
type result[T any] struct {
	value  T
	err    error
	number int
	turn   uint64
}

// call returns the first response to any attempt. It starts another attempt when the latest one has failed or has had no
// response for an interval. The earlier ones continue, because a slow member cannot be told from one that hangs.
func call[T any](ctx context.Context, m *Client, interval time.Duration, f Attempt[T]) (value T, err error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result[T])
	late := 0 // attempts without a timely response
	for number := 0; ; number++ {
		turn := m.turn.Load()
		wg.Go(func() {
			attempt, cancel := context.WithTimeout(ctx, abandonAfter)
			defer cancel()
			r := result[T]{number: number, turn: turn}
			r.value, r.err = f(attempt, m.at(turn))
			select {
			case results <- r:
			case <-ctx.Done():
			}
		})
		next := time.After(m.interval(interval, late))
		failed := false
		for next != nil {
			select {
			case <-ctx.Done():
				return value, cmp.Or(err, ctx.Err())
			case <-next:
				next = nil
			case r := <-results:
				if !transient(r.err) {
					if r.number != number {
						m.turn.Store(r.turn) // the members that were asked later may hang
					}
					return r.value, r.err
				}
				err = r.err
				if r.number == number {
					next = time.After(attemptPause)
					failed = true
				}
			}
		}
		m.turn.CompareAndSwap(turn, turn+1)
		if !failed {
			late++
		}
	}
}

// interval returns the time until the next attempt of a call, after late attempts without a timely response.
func (m *Client) interval(first time.Duration, late int) time.Duration {
	n := len(m.clients())
	if n == 1 {
		first = max(first, aloneMax)
	}
	for ; late >= n && first < intervalMax; late -= n {
		first *= 2
	}
	return min(first, intervalMax)
}

// Once calls f with the current member's client and a context that expires after timeout. After attemptMax without a
// response, or after a transient error, subsequent calls go to another member.
func (m *Client) Once(ctx context.Context, timeout time.Duration, f func(context.Context, *clientv3.Client) error) error {
	turn := m.turn.Load()
	next := func() { m.turn.CompareAndSwap(turn, turn+1) }
	attempt, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	silent := time.AfterFunc(attemptMax, next)
	defer silent.Stop()
	err := f(attempt, m.at(turn))
	if transient(err) && ctx.Err() == nil {
		next()
	}
	return err
}

// All calls f concurrently with each member's client. It returns on the first success, or the first error that f itself
// produces. A rejection may concern only one member, so it is returned only if no other member succeeds within timeout. If
// no member responds, All returns the last error.
func (m *Client) All(ctx context.Context, timeout time.Duration, f func(context.Context, *clientv3.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	clients := m.clients()
	responses := make(chan error, len(clients))
	for _, c := range clients {
		wg.Go(func() { responses <- f(ctx, c) })
	}
	var err, refusal error
	for range clients {
		err = <-responses
		switch {
		case Refused(err):
			refusal = err
		case !transient(err):
			return err
		}
	}
	return cmp.Or(refusal, err)
}

// writeTimes holds the durations of the latest writes, newest first.
type writeTimes struct {
	sync.Mutex
	took [3]time.Duration
}

func (w *writeTimes) add(took time.Duration) {
	w.Lock()
	defer w.Unlock()
	copy(w.took[1:], w.took[:])
	w.took[0] = took
}

func (w *writeTimes) last() time.Duration {
	w.Lock()
	defer w.Unlock()
	return w.took[0]
}

// WriteTime returns the shortest duration of the last three writes. An election in etcd delays only one or two.
func (m *Client) WriteTime() time.Duration {
	m.writes.Lock()
	defer m.writes.Unlock()
	return slices.Min(m.writes.took[:])
}
