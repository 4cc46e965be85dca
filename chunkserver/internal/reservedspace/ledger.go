// Package reservedspace computes the free space that a disk owes to reserved volumes.
//
// The metaserver says how large each volume's chunks on the disk are. A volume is owed that size, less its *own* blocks: those of
// its content that no version has. Every write that takes space adds as many own blocks, so it leaves the rest of the free
// space unchanged. A snapshot leaves the volume no own blocks.
//
// The store does not know which blocks are shared, so the Ledger counts the blocks of the versions in the background. That
// number changes only when a version is taken or dropped. Until the next count, it errs towards owing more.
package reservedspace

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// absentLife exceeds the time of a metaserver failover.
const absentLife = time.Minute

// Order is as metav1.ReservedSpaceOrder. Sizes is ignored if Sum is that of the stored list.
type Order struct {
	Sum            uint64
	Sizes          map[layout.VolumeID]int64
	Shared, Absent int64
	Check          uint64
}

// Report is as metav1.ReservedSpaceReport.
type Report struct {
	Sum, Checked uint64
	Missing      int64
}

// Config connects a Ledger to its chunkserver.
type Config struct {
	// FS and Dir are the data directory.
	FS    vfs.FS
	Dir   string
	Store *blockstore.Store
	// Margin is multiraft.Config.SpaceMargin.
	Margin int64
	// Pause follows each step of a count, in favor of hosts.
	Pause func(ctx context.Context, took time.Duration)
	// Changed is called when the disk may owe more than before, and Answered when there is a new Report. Neither may block.
	Changed, Answered func()
	Logger            *zap.Logger
}

// place is a volume in one copyset.
type place struct {
	copyset layout.CopysetID
	volume  layout.VolumeID
}

// count is the space that a set of versions has, in bytes.
type count struct {
	newest   uint64
	versions int
	bytes    int64
}

// Ledger implements multiraft.ReservedVolumes. It is safe for concurrent use.
type Ledger struct {
	cfg  Config
	file listFile
	// ordered wakes the goroutine that carries out orders, and stale the one that counts.
	ordered, stale chan struct{}

	mu struct {
		sync.RWMutex
		// sizes is replaced, never modified. total is their sum.
		sizes  map[layout.VolumeID]int64
		total  int64
		shared int64
		counts map[place]count
		// uncounted has the volumes that have had no complete count since they were reserved, or since the start. They may
		// have had their versions for long, so all their blocks are taken as their own: owing too much could stop other volumes.
		uncounted map[layout.VolumeID]bool
		// floor is what was owed before the start. It applies until the first count.
		floor int64
		order Order
		// ordered is when the order has arrived.
		ordered time.Time
		report  Report
	}
}

// Open reads the stored list. An unreadable one counts as empty until the metaserver sends it again.
func Open(cfg Config) *Ledger {
	l := &Ledger{cfg: cfg, file: newListFile(cfg.FS, cfg.Dir), ordered: make(chan struct{}, 1), stale: make(chan struct{}, 1)}
	l.mu.counts = map[place]count{}
	l.mu.uncounted = map[layout.VolumeID]bool{}
	stored, err := l.file.read()
	if err != nil {
		cfg.Logger.Warn("cannot read the list of reserved volumes", zap.Error(err))
	}
	l.setSizes(stored.sizes)
	l.mu.floor, l.mu.shared = stored.owed, stored.shared
	l.mu.report.Sum = stored.sum
	l.mu.order = Order{Sum: stored.sum, Sizes: stored.sizes, Shared: stored.shared}
	return l
}

// setSizes replaces the list in memory.
func (l *Ledger) setSizes(sizes map[layout.VolumeID]int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.total = 0
	for v, size := range sizes {
		l.mu.total += size
		if l.mu.sizes[v] == 0 {
			l.mu.uncounted[v] = true
		}
	}
	l.mu.sizes = sizes
	wait.Signal(l.stale)
}

// Take passes on an order. It does not block.
func (l *Ledger) Take(o Order) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch stored := l.file.last(); {
	case o.Sum == stored.sum:
		o.Sizes = stored.sizes
	case o.Sum != 0 && len(o.Sizes) == 0: // it responds to a report of an earlier list
		return
	}
	if o.Absent != l.mu.order.Absent || o.Shared != l.mu.shared {
		l.cfg.Changed()
	}
	l.mu.order, l.mu.ordered = o, time.Now()
	l.mu.shared = o.Shared
	wait.Signal(l.ordered)
}

// Report returns the response to the orders so far.
func (l *Ledger) Report() Report {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.mu.report
}

// Has reports whether a volume is reserved.
func (l *Ledger) Has(v layout.VolumeID) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.mu.sizes[v] > 0
}

// Absent returns Order.Absent. Only the metaserver learns when the absent disk is back, so the figure expires without it.
func (l *Ledger) Absent() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.mu.order.Absent == 0 || time.Since(l.mu.ordered) > absentLife {
		return 0
	}
	return l.mu.order.Absent
}

// OwedAtMost returns what the disk would owe if no volume had blocks of its own.
func (l *Ledger) OwedAtMost() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return layout.WithIndex(l.mu.total) + l.mu.shared
}

// Owed returns the bytes that reserved volumes may still take, with their part of the index.
func (l *Ledger) Owed() int64 {
	owed, _ := l.owed()
	return owed
}

// owed is Owed, and also reports whether all counts are current.
func (l *Ledger) owed() (bytes int64, exact bool) {
	all := l.holdings()
	l.mu.RLock()
	defer l.mu.RUnlock()
	exact = len(l.mu.uncounted) == 0
	own := map[layout.VolumeID]int64{}
	for p, h := range all {
		own[p.volume] += l.own(p, h)
		exact = exact && l.current(p, h)
	}
	for v, size := range l.mu.sizes {
		bytes += max(size-own[v], 0)
	}
	return max(layout.WithIndex(bytes)+l.mu.shared, l.mu.floor), exact
}

// Shared returns the bytes of each reserved volume in a copyset that are not its own. It omits the volumes without any.
func (l *Ledger) Shared(id layout.CopysetID) map[layout.VolumeID]int64 {
	held := l.holdingsOf(id)
	if len(held) == 0 {
		return nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	out := map[layout.VolumeID]int64{}
	for v, h := range held {
		if shared := h.Content - l.own(place{id, v}, h); shared > 0 {
			out[v] = shared
		}
	}
	return out
}

// own returns the bytes of a volume's own blocks. The caller holds the lock.
func (l *Ledger) own(p place, h blockstore.Holding) int64 {
	c := l.mu.counts[p]
	switch {
	case h.Newest == 0 || c.newest == 0 && l.mu.uncounted[p.volume]:
		return h.Content
	case h.Newest > c.newest:
		return 0
	}
	return min(max(h.Content+h.Kept-c.bytes, 0), h.Content) // after a drop, the count is too high
}

// current reports whether the volume's versions have been counted. The caller holds the lock.
func (l *Ledger) current(p place, h blockstore.Holding) bool {
	c := l.mu.counts[p]
	return h.Newest == 0 || c.newest == h.Newest && c.versions == h.Versions
}

// holdings returns what the store has of the reserved volumes.
func (l *Ledger) holdings() map[place]blockstore.Holding {
	out := map[place]blockstore.Holding{}
	for _, id := range l.cfg.Store.Copysets() {
		for v, h := range l.holdingsOf(id) {
			out[place{id, v}] = h
		}
	}
	return out
}

func (l *Ledger) holdingsOf(id layout.CopysetID) map[layout.VolumeID]blockstore.Holding {
	l.mu.RLock()
	sizes := l.mu.sizes
	l.mu.RUnlock()
	if len(sizes) == 0 {
		return nil
	}
	c, err := l.cfg.Store.Copyset(id)
	if err != nil { // it has just been removed
		return nil
	}
	return c.Holdings(func(v layout.VolumeID) bool { return sizes[v] > 0 })
}

// Run carries out orders and counts versions until ctx is done.
func (l *Ledger) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { l.keepCounting(ctx) })
	l.followOrders(ctx)
}
