package catalog

import (
	"context"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// Concurrent calls of Attach and Number share a transaction. When many hosts boot, each needs an epoch for each of its
// volumes. With a transaction per call, the last command would wait for all of them, and so would every other change.
//
//  1. The calls of a batch are decided in order, and each sees the changes of the earlier ones. The results are those of
//     separate transactions.
//  2. A call that is refused adds nothing to the batch, and does not affect the other calls.
//  3. No result that depends on the batch is returned unless the batch is stored. Other results do not need etcd, so
//     they are returned even if it is full.

// attachCall is a call that waits for its batch.
type attachCall struct {
	// decide computes the result, while the Writer's turn is held. It reports whether the result depends on the batch.
	decide func(*attachBatch) (depends bool, err error)
	// done is closed when err is final.
	done chan struct{}
	err  error
}

// attachQueue holds the waiting calls. The caller with the token runs the next batch for all of them.
type attachQueue struct {
	token chan struct{}

	mu      sync.Mutex
	waiting []*attachCall
}

func (q *attachQueue) add(c *attachCall) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, c)
}

func (q *attachQueue) remove(c *attachCall) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(q.waiting, c); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	}
}

// take removes the oldest call. It returns nil if there is none.
func (q *attachQueue) take() *attachCall {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		return nil
	}
	c := q.waiting[0]
	q.waiting = slices.Delete(q.waiting, 0, 1)
	return c
}

// batched runs decide in the next batch that has space, and waits for the outcome. If ctx is done first, the call may
// still take effect, as if its response had been lost. decide may then still be running.
func (p *Attachments) batched(ctx context.Context, decide func(*attachBatch) (depends bool, err error)) error {
	c := &attachCall{decide: decide, done: make(chan struct{})}
	p.queue.add(c)
	for {
		select {
		case <-c.done:
			return c.err
		case <-ctx.Done():
			p.queue.remove(c)
			return ctx.Err()
		case p.queue.token <- struct{}{}:
		}
		select {
		case <-c.done: // it was in the batch that has just ended
		default:
			p.runBatch(ctx)
		}
		<-p.queue.token
	}
}

// runBatch decides the oldest calls, and stores their changes. If ctx is done before the Writer's turn comes, the calls
// stay in the queue. The caller holds the token.
func (p *Attachments) runBatch(ctx context.Context) {
	var calls, dependent []*attachCall
	err := p.cat.w.Update(ctx, func(x *metastore.Tx) error {
		x.Quiet = true
		b := &attachBatch{p: p, x: x}
		for !b.full() {
			c := p.queue.take()
			if c == nil {
				break
			}
			calls = append(calls, c)
			var depends bool
			depends, c.err = c.decide(b)
			if depends {
				dependent = append(dependent, c)
			}
		}
		b.finish()
		return nil
	})
	for _, c := range dependent {
		c.err = err
	}
	for _, c := range calls {
		close(c.done)
	}
}
