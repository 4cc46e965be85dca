package multiraft

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// checkValid is how long it counts as evidence that a replica's blocks were read or received.
	checkValid = time.Hour
	// A failed check is retried after checkRetryFactor times its duration, because a bad sector is slow to read. The
	// pause is between checkRetryMin and checkRetryMax.
	checkRetryFactor = 10
	checkRetryMin    = time.Second
	checkRetryMax    = time.Minute
	// missingMax limits the missing blocks that a check remembers. It reads on once they have been repaired.
	missingMax = 1000
)

// checkFunc runs a check, or continues it after an error. It returns nil if the removal may proceed.
type checkFunc func(context.Context) error

// checkKey identifies a check by the local group and the peer whose replica is to be deleted.
type checkKey struct {
	g    *Group
	peer layout.PeerID
	// salvage is the number of the group's last salvage, which voids the checks before it.
	salvage uint64
}

// check is the state of one check. err is its last result, and until says when that expires or is retried.
type check struct {
	g      *Group
	run    checkFunc
	active bool // queued or running
	err    error
	until  time.Duration
}

// checker runs the checks of a disk, one at a time.
type checker struct {
	clock *sched.Clock
	bell  *sched.Bell
	mu    struct {
		sync.Mutex
		all   map[checkKey]*check
		queue []*check
	}
}

func newChecker(clock *sched.Clock) *checker {
	c := &checker{clock: clock, bell: clock.NewBell()}
	c.mu.all = map[checkKey]*check{}
	return c
}

// result returns the last result of a check, or ErrChecking if it has none. It queues a failed check again when that is
// due, and a new one if start is set.
func (c *checker) result(key checkKey, start bool, begin func() checkFunc) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := c.clock.Now()
	k := c.mu.all[key]
	if k == nil || k.expired(now) {
		if !start {
			return ErrChecking
		}
		k = &check{g: key.g, run: begin(), err: ErrChecking}
		c.mu.all[key] = k
	}

	if k.err != nil && !k.active && now >= k.until {
		k.active = true
		c.mu.queue = append(c.mu.queue, k)
		c.bell.Ring()
	}
	return k.err
}

// expired reports whether a check has succeeded too long ago, or has failed and was not asked for since.
func (k *check) expired(now time.Duration) bool {
	if k.err == nil {
		return now >= k.until
	}
	return !k.active && now >= k.until+checkValid
}

// run runs the queued checks until ctx is done.
func (c *checker) run(ctx context.Context) {
	for ctx.Err() == nil {
		k := c.next()
		if k == nil {
			c.bell.Wait(ctx, c.clock.Now()+checkValid)
			continue
		}

		began := c.clock.Now()
		err := k.run(ctx)
		now := c.clock.Now()
		lasts := checkValid
		if err != nil {
			lasts = min(max(checkRetryFactor*(now-began), checkRetryMin), checkRetryMax)
		}

		c.mu.Lock()
		k.active = false
		k.err = err
		k.until = now + lasts
		c.mu.Unlock()
	}
}

// next takes a check from the queue, or returns nil. Degraded copysets come first, because a replacement in place waits
// for its check.
func (c *checker) next() *check {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := c.clock.Now()
	maps.DeleteFunc(c.mu.all, func(_ checkKey, k *check) bool { return k.expired(now) })
	if len(c.mu.queue) == 0 {
		return nil
	}

	urgent := func(k *check) bool { return errors.Is(k.err, ErrChecking) && k.g.Degraded() }
	i := max(slices.IndexFunc(c.mu.queue, urgent), 0)
	k := c.mu.queue[i]
	c.mu.queue = slices.Delete(c.mu.queue, i, i+1)
	return k
}

// restoration is a voter's check. It reads the local replica, and repairs it from the former peer and the members.
type restoration struct {
	g      *Group
	former layout.ChunkserverID
	// read is set once all blocks have been read. missing are the damaged ones that the former peer may have.
	read    bool
	missing []apply.Damage
}

// restoreFrom returns the check for the replica on a chunkserver.
func (g *Group) restoreFrom(former layout.ChunkserverID) checkFunc {
	r := &restoration{g: g, former: former}
	return r.run
}

func (r *restoration) run(ctx context.Context) error {
	g := r.g
	rescuer := g.host.repairs.NewRescuer(g.content, r.former)
	if err := r.retryMissing(ctx, rescuer); err != nil {
		return err
	}
	if !r.read {
		if err := r.readAll(ctx, rescuer); err != nil {
			return err
		}
	}

	// A repair, also an earlier one, is durable only with the next checkpoint.
	result, err := sched.Recv(ctx, g.host.clock, g.host.checkpoints.Request(g.id), nil)
	return cmp.Or(err, result)
}

// retryMissing tries the missing blocks again, and returns an error if any remains.
func (r *restoration) retryMissing(ctx context.Context, rescuer *apply.Rescuer) error {
	for len(r.missing) > 0 {
		d := r.missing[0]
		r.missing = r.missing[1:]
		if err := r.restore(ctx, rescuer, d); err != nil {
			return err // d is last now, so the next attempt begins with another one
		}
	}
	return nil
}

// restore repairs a block. If the former peer may have a copy that it cannot supply, the block is added to missing.
func (r *restoration) restore(ctx context.Context, rescuer *apply.Rescuer, d apply.Damage) error {
	damaged, err := rescuer.Restore(ctx, d)
	if damaged {
		r.g.reportDamage(d.ChecksumError)
	}
	if err != nil {
		r.missing = append(r.missing, d)
	}
	return err
}

// readAll reads and verifies the replica like a raft snapshot. It continues at a block that the former peer cannot read.
func (r *restoration) readAll(ctx context.Context, rescuer *apply.Rescuer) error {
	g := r.g
	im, err := g.frozenContent(ctx)
	if err != nil {
		return err
	}
	defer im.Close()

	var unreadable error
	index, _ := im.Applied()
	im.OnDamagedBlock(func(b blockstore.DamagedBlock) ([]byte, error) {
		err := r.restore(ctx, rescuer, apply.DamageIn(index, b))
		if errors.Is(err, apply.ErrUnreadable) && len(r.missing) < missingMax {
			unreadable = err
			return nil, nil
		}
		return nil, err
	})

	var part blockstore.ImagePart
	defer part.Free()
	pause := g.pace()
	for ctx.Err() == nil {
		began := g.host.clock.Now()
		err := im.NextPart(&part, true)
		if errors.Is(err, io.EOF) {
			r.read = true
			return unreadable
		}
		if err != nil {
			return err
		}
		pause(ctx, len(part.Data), g.host.clock.Now()-began)
	}
	return ctx.Err()
}

// pace returns the function that throttles a reading of the whole replica.
func (g *Group) pace() func(context.Context, int, time.Duration) {
	if g.host.cfg.Pace == nil {
		return func(context.Context, int, time.Duration) {}
	}
	return g.host.cfg.Pace(g.Degraded())
}

// frozenContent returns a frozen view of the blocks, also of a replica that has stopped.
func (g *Group) frozenContent(ctx context.Context) (*blockstore.Image, error) {
	cs, err := g.host.cfg.Store.Copyset(g.id)
	if err != nil {
		return nil, err
	}

	frozen := make(chan *blockstore.Image, 1) // the applier may send after Own has returned
	err = g.Own(ctx, func(cs *blockstore.Copyset) error {
		im, err := cs.Image(nil)
		frozen <- im
		return err
	})
	switch {
	case err == nil:
		return <-frozen, nil
	case errors.Is(err, sched.ErrStopped) && ctx.Err() == nil: // the content has no owner any more
		return cs.Image(nil)
	}
	return nil, err
}
