package volume

import (
	"context"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/internal/fair"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// budget limits the bytes that a client's large operations have in flight. Waiting volumes take turns by weight.
type budget struct {
	most int64
	mu   struct {
		sync.Mutex
		used  int64
		queue fair.Queue[share]
	}
}

// share is a request for bytes. Closing granted grants it.
type share struct {
	bytes   int64
	granted chan struct{}
}

// tryTake takes bytes if that needs no waiting.
func (b *budget) tryTake(bytes int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.queue.Len() > 0 || b.mu.used+bytes > b.most {
		return false
	}
	b.mu.used += bytes
	return true
}

// take waits for bytes, which must not exceed b.most, or returns the cause of ctx or chunkclient.ErrNoTurn.
func (b *budget) take(ctx context.Context, id layout.VolumeID, bytes int64, turn chunkclient.Turn, now func() int64) (err error) {
	var late <-chan time.Time
	if turn.Within > 0 {
		late = time.After(turn.Within)
	}
	it := &fair.Item[share]{
		Value: share{bytes, make(chan struct{})}, Volume: uint64(id), Weight: turn.Weight, Cost: fair.Cost(int(bytes)), Large: true,
		Since: time.Duration(now()) - turn.Waited,
	}
	b.mu.Lock()
	b.mu.queue.Push(it)
	b.grantLocked(now)
	b.mu.Unlock()
	select {
	case <-it.Value.granted:
		return nil
	case <-ctx.Done():
		err = context.Cause(ctx)
	case <-late:
		err = chunkclient.ErrNoTurn
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.mu.queue.Remove(it) {
		b.mu.used -= bytes
	}
	b.grantLocked(now)
	return err
}

// free returns bytes.
func (b *budget) free(bytes int64, now func() int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.used -= bytes
	b.grantLocked(now)
}

func (b *budget) grantLocked(now func() int64) {
	if b.mu.queue.Len() == 0 {
		return
	}
	b.mu.queue.Promote(time.Duration(now()))
	fits := func(it *fair.Item[share]) bool { return b.mu.used+it.Value.bytes <= b.most }
	for it := b.mu.queue.Pop(fits); it != nil; it = b.mu.queue.Pop(fits) {
		b.mu.used += it.Value.bytes
		close(it.Value.granted)
	}
}
