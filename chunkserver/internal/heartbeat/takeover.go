package heartbeat

import (
	"context"
	"maps"
	"sync"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// takeOver executes takeovers and confirmations. Hosts wait for them, so they wait for no other order. None of them waits
// for its sync, so those of one response share a few.
func (b *Beat) takeOver(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-b.takeovers:
			if err := b.fence(a.revision); err != nil {
				b.cfg.Logger.Warn("cannot execute the metaserver's takeovers", zap.Error(err))
			} else {
				b.execute(ctx, a.orders)
			}
			b.accepted.count(a.orders, -1)
		}
	}
}

// acceptedChanges counts, for each copyset, the orders that are queued or running and may change its membership. One may come
// from an earlier metaserver than the election revision in a report says, so such a copyset is not reported as settled.
type acceptedChanges struct {
	mu struct {
		sync.Mutex
		orders map[layout.CopysetID]int
	}
}

// count adds n to the count for each such order.
func (c *acceptedChanges) count(orders []*metav1.Order, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.orders == nil {
		c.mu.orders = map[layout.CopysetID]int{}
	}
	for _, o := range orders {
		if o.GetChange() == nil && o.GetTakeOver() == nil && o.GetSalvage() == nil {
			continue
		}
		id := layout.CopysetID(o.GetCopyset())
		c.mu.orders[id] += n
		if c.mu.orders[id] == 0 {
			delete(c.mu.orders, id)
		}
	}
}

// copysets returns the counts that are not 0.
func (c *acceptedChanges) copysets() map[layout.CopysetID]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.mu.orders)
}
