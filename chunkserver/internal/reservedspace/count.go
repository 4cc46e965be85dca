package reservedspace

import (
	"context"
	"maps"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// countEvery is the time between two searches for versions that have not been counted.
const countEvery = 500 * time.Millisecond

// keepCounting keeps the counts current until ctx is done. It sleeps while no volume is reserved.
func (l *Ledger) keepCounting(ctx context.Context) {
	for {
		l.countAll(ctx)
		var again <-chan time.Time
		if l.OwedAtMost() > 0 {
			again = time.After(countEvery)
		}
		select {
		case <-ctx.Done():
			return
		case <-again:
		case <-l.stale:
		}
	}
}

// countAll counts each set of versions that has changed, and forgets those that are gone.
func (l *Ledger) countAll(ctx context.Context) {
	l.mu.RLock()
	finished := maps.Clone(l.mu.uncounted)
	l.mu.RUnlock()
	all := l.holdings()
	changed := len(finished) > 0
	for p, h := range all {
		l.mu.RLock()
		current := l.current(p, h)
		l.mu.RUnlock()
		if current {
			continue
		}
		c, ok := l.countVersions(ctx, p, h)
		if !ok {
			delete(finished, p.volume)
			continue
		}
		l.mu.Lock()
		l.mu.counts[p] = c
		l.mu.Unlock()
		changed = true
	}

	l.mu.Lock()
	maps.DeleteFunc(l.mu.counts, func(p place, _ count) bool { return all[p].Newest == 0 })
	maps.DeleteFunc(l.mu.uncounted, func(v layout.VolumeID, _ bool) bool { return finished[v] })
	if len(l.mu.uncounted) == 0 {
		l.mu.floor = 0
	}
	l.mu.Unlock()
	if changed {
		l.cfg.Changed()
		wait.Signal(l.ordered)
	}
}

// countVersions returns the space of the versions in h. It returns false after an error, or if they have changed meanwhile.
func (l *Ledger) countVersions(ctx context.Context, p place, h blockstore.Holding) (count, bool) {
	c := count{newest: h.Newest, versions: h.Versions}
	copyset, err := l.cfg.Store.Copyset(p.copyset)
	if err != nil {
		return c, false
	}
	for next := uint32(0); next != blockstore.NoChunk; {
		began := time.Now()
		var lifetimes map[blockstore.Lifetime]int64
		_, lifetimes, next, err = copyset.History().CountLifetimes(layout.ChunkID{Volume: p.volume, Index: next})
		now := copyset.History().Of(p.volume)
		if err != nil || ctx.Err() != nil || len(now) != h.Versions || now[len(now)-1] != h.Newest {
			return c, false
		}
		for _, blocks := range lifetimes {
			c.bytes += blocks * layout.BlockSize
		}
		l.cfg.Pause(ctx, time.Since(began))
	}
	return c, true
}
