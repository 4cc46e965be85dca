package apply

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// rescueRounds is how often a replica is asked before its lack of a good copy is believed. A read may be at fault.
	rescueRounds = 3
	// rescuePatience is how long a target that does not respond is asked, every rescuePause. It outlasts a restart.
	rescuePatience = 30 * time.Second
	rescuePause    = 200 * time.Millisecond
	// rescueRest is how long another replica that does not respond is left out, so that not every damaged block waits for it.
	rescueRest = 2 * time.Minute
	// rereadsMax is how often a Rescuer pauses for read errors of its own disk, in total. It outlasts a link reset.
	rereadsMax = int(10 * time.Second / rescuePause)
)

var (
	// ErrNoCopy means that a replica has responded, and that its block is damaged or does not exist.
	ErrNoCopy = errors.New("apply: the replica has no good copy")
	// ErrUnreadable means that a replica's disk has failed to read a block. The block may be intact.
	ErrUnreadable = errors.New("cannot read a block that no other replica has")
)

// LacksCopy reports whether an error from reading a replica's block shows that the replica has no good copy. After any
// other error it may have one.
func LacksCopy(err error) bool {
	if Unreadable(err) {
		return false
	}
	return errors.Is(err, ErrNoCopy) || errors.Is(err, blockstore.ErrNoVersion) || errors.Is(err, blockstore.ErrLost) ||
		errors.As(err, new(*blockstore.ChecksumError)) || errors.As(err, new(*blockstore.CorruptError))
}

// Unreadable reports whether an error from reading a replica's block is a read error of its disk.
func Unreadable(err error) bool {
	var e *blockstore.ChecksumError
	return errors.Is(err, ErrUnreadable) || errors.As(err, &e) && e.Err != nil
}

// Rescuer finds good copies of this replica's damaged blocks, before another replica is overwritten by a raft snapshot
// or deleted. That replica is the target. A Rescuer is not safe for concurrent use.
//
// Invariant: it gives a block up only if the target has reported that it has no good copy. A read error is no such
// report, and neither is a copy that may be the same version, unless that has been set aside. The other members need not
// report, because they keep their copies.
type Rescuer struct {
	// SetAside, unless nil, durably stores a copy that is neither proved nor disproved. The target need not keep it then.
	SetAside func(block *blockstore.ChecksumError, data []byte) error

	r      *Repairer
	c      *Content
	target layout.ChunkserverID
	// silent has the kinds of requests that got no response, each with the time until which it is left out.
	silent  map[requestKind]time.Duration
	rereads int
}

// requestKind is what a request has in common with those for other blocks.
type requestKind struct {
	of      layout.ChunkserverID
	waits   bool
	version uint64
}

func (q copyRequest) kind() requestKind { return requestKind{q.of, q.from != 0, q.version} }

// NewRescuer returns the Rescuer for a content.
func (r *Repairer) NewRescuer(c *Content, target layout.ChunkserverID) *Rescuer {
	return &Rescuer{r: r, c: c, target: target, silent: map[requestKind]time.Duration{}}
}

// unprovenError means that the target's copy of a block may be the only good one, but cannot be used. It is treated like a
// read error, so that the copy is kept.
type unprovenError struct {
	target layout.ChunkserverID
	block  *blockstore.ChecksumError
}

func (e unprovenError) Error() string {
	return fmt.Sprintf("chunkserver %d has the only intact copy of chunk %v block %d, which may be outdated; overwrite the block",
		e.target, e.block.Chunk, e.block.Block)
}

func (unprovenError) Unwrap() error { return ErrUnreadable }

// Find returns a good copy of a block, and tries to repair this replica with it. It returns no data if there is no such
// copy, and an error if the target may have one.
func (x *Rescuer) Find(ctx context.Context, d Damage) ([]byte, error) {
	h, err := x.c.holdingOf(ctx, d)
	if err != nil {
		return nil, err
	}

	good, err := x.search(ctx, h)
	if good == nil && d.Err != nil {
		if own := x.reread(ctx, h); own != nil {
			return own, nil
		}
	}
	if good == nil {
		return nil, err
	}

	_ = x.repair(ctx, h.Damage, good) // the scrub tries again
	return good, nil
}

// Restore repairs a block, unless it has become readable or is no longer used. It reports whether the block remains
// damaged. It returns an error if the target may have a good copy that this replica lacks.
func (x *Rescuer) Restore(ctx context.Context, d Damage) (damaged bool, err error) {
	h, err := x.c.holdingOf(ctx, d)
	if err != nil {
		return true, err
	}
	if !h.current && len(h.versions) == 0 {
		return false, nil
	}

	good, err := x.search(ctx, h)
	if good == nil {
		own, everywhere := x.readOwn(ctx, h)
		if everywhere {
			return false, nil
		}
		good = own
	}
	if good == nil {
		return true, err
	}

	err = x.repair(ctx, h.Damage, good)
	return err != nil, err
}

// readOwn returns a good copy of the block from this replica, or nil, and reports whether all its copies are good.
func (x *Rescuer) readOwn(ctx context.Context, h holding) (good []byte, everywhere bool) {
	everywhere = true
	off := h.Block * layout.BlockSize
	for _, version := range h.versions {
		data := make([]byte, layout.BlockSize)
		_, err := x.c.Store().History().Read(version, h.Chunk, off, data, nil)
		if err == nil && layout.CRC(data) == h.crc {
			good = data
		} else {
			everywhere = false
		}
	}
	if !h.current {
		return good, everywhere
	}

	data := make([]byte, layout.BlockSize)
	_, err := x.c.Store().Read(h.Chunk, off, data, nil)
	if err != nil || layout.CRC(data) != h.crc {
		return good, false
	}
	after, err := x.c.holdingOf(ctx, h.Damage)
	if err != nil || !after.current { // it may have been overwritten before the read
		return good, false
	}
	return data, everywhere
}

// reread waits for a read error of this disk to pass, and returns the block if it does. Failed reads are fast, so
// without the pause a short fault would turn much of a raft snapshot into placeholders.
func (x *Rescuer) reread(ctx context.Context, h holding) []byte {
	for x.rereads < rereadsMax && x.r.clock.Sleep(ctx, rescuePause, x.r.stopped) == nil {
		x.rereads++
		data, _ := x.readOwn(ctx, h)
		if data != nil {
			return data
		}
	}
	return nil
}

// repair replaces this replica's block with a good copy.
func (x *Rescuer) repair(ctx context.Context, d Damage, good []byte) error {
	err := x.c.Own(ctx, func(cs *blockstore.Copyset) error {
		h, err := x.c.locate(d)
		for _, version := range h.versions {
			err = errors.Join(err, replace(cs, d, version, good))
		}
		if h.current {
			err = errors.Join(err, replace(cs, d, 0, good))
		}
		return err
	})
	if err == nil {
		x.r.repaired.Add(1)
	}
	x.r.event("repair of damage found by reading the whole replica", x.c, err)
	return err
}

// search asks the other replicas until one has the block, or the invariant allows giving it up.
func (x *Rescuer) search(ctx context.Context, h holding) ([]byte, error) {
	clock := x.r.clock
	deadline := clock.Now() + rescuePatience
	var unreadable error // the target's, in any round
	for round := 1; ; round++ {
		good, open, err := x.ask(ctx, h)
		if err != nil {
			unreadable = err
		}

		targetSilent := slices.ContainsFunc(open, func(a copyRequest) bool { return a.of == x.target })
		switch {
		case good != nil:
			return good, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case targetSilent && clock.Now() >= deadline:
			return nil, fmt.Errorf("chunkserver %d does not say whether it has a good copy of a damaged block", x.target)
		case !targetSilent && round >= rescueRounds:
			x.leaveOut(open)
			return nil, unreadable
		case len(open) == 0:
			continue
		}

		if err := clock.Sleep(ctx, rescuePause, x.r.stopped); err != nil {
			return nil, err
		}
	}
}

// ask sends one round of requests. It returns the first good copy. Otherwise it returns the requests that remain open,
// and an error if the target may have a good copy that is of no use.
func (x *Rescuer) ask(ctx context.Context, h holding) (good []byte, open []copyRequest, unreadable error) {
	type result struct {
		response
		err error
	}
	read := func(ctx context.Context, q copyRequest) (result, error) {
		got, err := x.r.examine(ctx, x.c, h, q, true)
		if LacksCopy(err) || Unreadable(err) {
			return result{got, err}, nil
		}
		return result{response: got}, err
	}

	open = x.requests(h)
	put := func(r result) error {
		switch {
		case r.verdict == sameVersion:
			good = r.Data
			return nil
		case r.to.of != x.target:
		case Unreadable(r.err):
			unreadable = fmt.Errorf("chunkserver %d %w (chunk %v block %d)", x.target, ErrUnreadable, h.Chunk, h.Block)
		case r.verdict == unproven && !isZero(r.Data) && !h.onlyInVersionsAt(max(r.At.Index, r.Through)):
			if x.SetAside == nil || x.SetAside(h.ChecksumError, r.Data) != nil {
				unreadable = unprovenError{x.target, h.ChecksumError}
			}
		}
		open = slices.DeleteFunc(open, func(q copyRequest) bool { return q == r.to })
		return ErrNoCopy
	}
	_ = firstCopy(ctx, x.r.clock, x.r.stopped, slices.Clone(open), read, put) // put has stored the result
	return good, open, unreadable
}

// isZero reports whether a copy has only zeros. A new replica answers so for each block, and nothing is lost without that copy.
func isZero(data []byte) bool { return bytes.Count(data, []byte{0}) == len(data) }

// onlyInVersionsAt reports whether the block had left the current content before an index.
func (h holding) onlyInVersionsAt(index uint64) bool {
	return !h.current && !h.span.empty() && index > h.span.Last
}

// requests returns the requests for a block, without those that are left out.
func (x *Rescuer) requests(h holding) (all []copyRequest) {
	replicas := x.r.others(x.c)
	if !slices.Contains(replicas, x.target) {
		replicas = append(replicas, x.target)
	}
	for _, cs := range replicas {
		all = append(all, h.requests(cs, cs != x.target)...) // the target may never catch up
	}

	now := x.r.clock.Now()
	return slices.DeleteFunc(all, func(a copyRequest) bool { return now < x.silent[a.kind()] })
}

// leaveOut stops sending requests for a while.
func (x *Rescuer) leaveOut(silent []copyRequest) {
	for _, a := range silent {
		x.silent[a.kind()] = x.r.clock.Now() + rescueRest
	}
}
