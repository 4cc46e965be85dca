// Package checkpoint periodically makes applied entries durable in the store, and then truncates the log.
//
//	applied ──► due? ──► Freeze each peer with changes ──► one Commit for all ──► Truncate each peer's log
//	             │            (on its applier)
//	             └─ the first change is old, the log is long, space or memory is short, or the oldest segment is pinned
//
// All peers with changes are checkpointed together, so that their changes are adjacent in the data file and share the
// syncs.
//
// The replicas of a copyset get the same writes, so with equal limits they would checkpoint at the same moment, and no
// quorum could hide the delay. Each Checkpointer therefore draws its limits again after every checkpoint.
package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// pollEvery is the interval between checks for due peers. idleEvery is the interval while nothing changes.
	pollEvery, idleEvery = 200 * time.Millisecond, 5 * time.Second
	// overlayMax is the memory used by non-durable changes, in bytes, above which all peers are checkpointed.
	overlayMax = 128 << 20
	// spread is the fraction by which the limits vary. It is small, because earlier checkpoints write more.
	spread = 0.25
)

// Peer is one copyset's peer.
type Peer interface {
	comparable
	ID() layout.CopysetID
	// Dirty reports whether entries were applied, or blocks repaired or moved, since the last checkpoint.
	Dirty() bool
	// LogBytes returns how much the log has grown since the last checkpoint, in bytes.
	LogBytes() int64
	// Freeze freezes the content and passes it to done, nil if the peer has stopped. It does not block.
	Freeze(done func(*blockstore.Frozen))
	// Truncate truncates the log up to, at most, a durable applied index.
	Truncate(applied uint64, how TruncateOptions)
}

// TruncateOptions control how far a log is truncated.
type TruncateOptions struct {
	// All truncates as far as possible, because the log pins the oldest segment.
	All bool
	// Reclaim keeps only a short tail for lagging followers, because space is short.
	Reclaim bool
	// NoTail, with Reclaim, gives up that tail too, because it may hold the blocks that overwrites wait for.
	NoTail bool
}

// Store is the store to commit to, implemented by *blockstore.Store.
type Store interface {
	Commit(fs []*blockstore.Frozen) error
	Pressure() <-chan struct{}
	ScalePressure(factor float64)
	Poisoned() <-chan struct{}
	Err() error
}

// Hooks are called on the goroutine of Run and must not block for long.
type Hooks[P Peer] struct {
	// Peers returns the local peers. The slice is not modified.
	Peers func() []P
	// Poll is called on each poll. It returns the store's usage, whether space must be reclaimed, and whether the next
	// poll must come soon.
	Poll func() (u blockstore.Usage, reclaim, soon bool)
	// Failed reports that the disk has failed. Stopped asks whether it has.
	Failed  func(error)
	Stopped func() bool
	// NoSpace reports that a checkpoint found no space. The checkpoint is retried.
	NoSpace func(error)
}

// Options determine when a peer is due at the latest: Every after its first change since the last checkpoint, or once
// its log has grown by Bytes. Seed selects how much earlier each checkpoint comes, and must differ between disks.
type Options struct {
	Every time.Duration
	Bytes int64
	Seed  uint64
}

// limits make the next checkpoint due.
type limits struct {
	every             time.Duration
	logBytes, overlay int64
}

// Checkpointer schedules and runs the checkpoints of one disk.
type Checkpointer[P Peer] struct {
	store Store
	clock *sched.Clock
	bell  *sched.Bell
	opts  Options
	hooks Hooks[P]
	mu    struct {
		sync.Mutex
		forced map[layout.CopysetID]bool
		// reclaim asks for a checkpoint of all peers, and logs with a short tail.
		reclaim bool
		// changed asks for a checkpoint of all peers that have something to checkpoint.
		changed bool
		// requests wait for the next checkpoint.
		requests []request
	}
	activity atomic.Int32        // active, unchanged or idle
	since    map[P]time.Duration // owned by Run: when each dirty peer was first seen dirty
	before   map[P]time.Duration // owned by Run: since, as of the previous poll
	pending  []frozen[P]         // owned by Run: a Commit that found no space
	limits   limits              // owned by Run
	random   *rand.Rand          // owned by Run
}

// Activity states of a Checkpointer. Each poll sets unchanged. If that still holds at the next poll, only time can make
// a peer due, and the Checkpointer goes idle.
const (
	active = iota // something may have changed since the last poll
	unchanged
	idle // until a peer is due, or NotifyChange rings the bell
)

// request asks for a checkpoint of one peer.
type request struct {
	id   layout.CopysetID
	done chan error
}

// frozen is a peer's part of a checkpoint; f is nil when the peer has stopped.
type frozen[P Peer] struct {
	p P
	f *blockstore.Frozen
}

// New returns a Checkpointer that does nothing before Run.
func New[P Peer](clock *sched.Clock, store Store, opts Options, hooks Hooks[P]) *Checkpointer[P] {
	c := &Checkpointer[P]{
		store: store, clock: clock, bell: clock.NewBell(), opts: opts, hooks: hooks,
		since: map[P]time.Duration{}, before: map[P]time.Duration{}, random: rand.New(rand.NewPCG(opts.Seed, 0)),
	}
	c.mu.forced = map[layout.CopysetID]bool{}
	c.drawLimits()
	return c
}

// drawLimits chooses the limits of the next checkpoint. Options and overlayMax are upper bounds. The store's limit has
// headroom, so it varies around its setting, and checkpoints under load keep their mean size.
func (c *Checkpointer[P]) drawLimits() {
	f := 1 - spread*c.random.Float64()
	c.limits = limits{
		every: time.Duration(f * float64(c.opts.Every)), logBytes: int64(math.Ceil(f * float64(c.opts.Bytes))), overlay: int64(f * overlayMax),
	}
	c.store.ScalePressure(f + spread/2)
}

// Kick asks for space to be reclaimed soon.
func (c *Checkpointer[P]) Kick() {
	c.mu.Lock()
	c.mu.reclaim = true
	c.mu.Unlock()
	c.bell.Ring()
}

// Hurry requests an immediate check of free space.
func (c *Checkpointer[P]) Hurry() { c.bell.Ring() }

// Force requests an early checkpoint of peers that pin the log's oldest segment.
func (c *Checkpointer[P]) Force(ids []layout.CopysetID) {
	c.mu.Lock()
	for _, id := range ids {
		c.mu.forced[id] = true
	}
	c.mu.Unlock()
	c.bell.Ring()
}

// Request asks for a checkpoint of a peer, even of one that is not dirty. The channel delivers the result, unless the
// disk fails or Run returns first.
func (c *Checkpointer[P]) Request(id layout.CopysetID) <-chan error {
	done := make(chan error, 1)
	c.mu.Lock()
	c.mu.requests = append(c.mu.requests, request{id, done})
	c.mu.Unlock()
	c.bell.Ring()
	return done
}

// NotifyChange must be called after anything that may have made a peer dirty.
func (c *Checkpointer[P]) NotifyChange() {
	if c.activity.Load() != active && c.activity.Swap(active) == idle {
		c.bell.Ring()
	}
}

// Run serves until ctx is done.
func (c *Checkpointer[P]) Run(ctx context.Context) {
	for next := time.Duration(0); ; {
		pressure, poisoned := c.bell.WaitOr(ctx, max(next, c.clock.Now()+pollEvery), c.store.Pressure(), c.store.Poisoned())
		if ctx.Err() != nil {
			return
		}
		if poisoned {
			c.hooks.Failed(c.store.Err())
			c.clock.Done(ctx)
			return
		}
		if pressure {
			c.mu.Lock()
			c.mu.changed = true
			c.mu.Unlock()
		}
		if c.hooks.Stopped() {
			continue
		}
		changed := c.activity.Swap(unchanged) == active
		next = c.poll(ctx)
		if changed || !c.activity.CompareAndSwap(unchanged, idle) {
			next = 0
		}
	}
}

// poll checkpoints the due peers. It returns when the next poll is needed if nothing changes, or 0 for soon.
func (c *Checkpointer[P]) poll(ctx context.Context) (next time.Duration) {
	u, reclaim, soon := c.hooks.Poll()
	c.mu.Lock()
	forced, changed, requests := c.mu.forced, c.mu.changed, c.mu.requests
	c.mu.requests = nil
	reclaim = reclaim || c.mu.reclaim
	c.mu.forced = map[layout.CopysetID]bool{}
	c.mu.reclaim = false
	c.mu.changed = false
	c.mu.Unlock()
	all := reclaim || u.Overlay > c.limits.overlay
	peers := c.hooks.Peers()
	now := c.clock.Now()
	next = now + idleEvery
	c.since, c.before = c.before, c.since
	clear(c.since) // so peers that are gone are forgotten
	for _, p := range peers {
		next = min(next, c.due(p, now))
	}
	changed = changed || next <= now
	var due []P
	for _, p := range peers {
		requested := slices.ContainsFunc(requests, func(r request) bool { return r.id == p.ID() })
		demanded := all || forced[p.ID()] || requested
		if demanded || (changed && p.Dirty()) {
			due = append(due, p)
		}
	}
	if len(due) == 0 && len(c.pending) == 0 && len(requests) == 0 {
		if soon {
			return 0
		}
		return next
	}
	err := c.checkpoint(ctx, due, forced, reclaim)
	for _, r := range requests {
		r.done <- err
	}
	if err != nil && ctx.Err() == nil {
		if errors.Is(err, blockstore.ErrNoSpace) {
			c.hooks.NoSpace(err)
			return 0
		}
		c.hooks.Failed(fmt.Errorf("checkpoint: %w", err))
	}
	return 0
}

// due returns when the peer is due: once its first change is old enough, or immediately if its log is long enough.
func (c *Checkpointer[P]) due(p P, now time.Duration) time.Duration {
	if !p.Dirty() {
		return math.MaxInt64
	}
	since, ok := c.before[p]
	if !ok {
		since = now
	}
	c.since[p] = since
	if ok && p.LogBytes() >= c.limits.logBytes {
		return now
	}
	return since + c.limits.every
}

// checkpoint freezes the peers, commits them together, and truncates their logs.
func (c *Checkpointer[P]) checkpoint(ctx context.Context, due []P, forced map[layout.CopysetID]bool, reclaim bool) error {
	got := make(chan frozen[P], len(due))
	for _, p := range due {
		delete(c.since, p)
		p.Freeze(func(f *blockstore.Frozen) { got <- frozen[P]{p, f} })
	}
	for range due {
		f, err := sched.Recv(ctx, c.clock, got, nil)
		if err != nil {
			return err
		}
		if f.f != nil {
			c.pending = append(c.pending, f)
		}
	}
	fs := make([]*blockstore.Frozen, 0, len(c.pending))
	for _, f := range c.pending {
		fs = append(fs, f.f)
	}
	if err := c.store.Commit(fs); err != nil {
		return err
	}
	for _, f := range c.pending {
		applied, _ := f.f.Applied()
		f.p.Truncate(applied, TruncateOptions{All: forced[f.p.ID()], Reclaim: reclaim})
	}
	c.pending = nil
	c.drawLimits()
	select {
	case <-c.store.Pressure(): // from before the commit released the memory; the next write repeats it if it still holds
	default:
	}
	return nil
}
