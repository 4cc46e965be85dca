package apply

import (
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
// report. The other members need not report, because they keep their copies.
type Rescuer struct {
	r *Repairer
	c *Content
	// index is the applied index of the content that is being read.
	index  uint64
	target layout.ChunkserverID
	// silent has the requests that got no response, each with the time until which it is left out.
	silent  map[copyRequest]time.Duration
	rereads int
}

// NewRescuer returns the Rescuer for the content of c at an index.
func (r *Repairer) NewRescuer(c *Content, index uint64, target layout.ChunkserverID) *Rescuer {
	return &Rescuer{r: r, c: c, index: index, target: target, silent: map[copyRequest]time.Duration{}}
}

// Damage is a block that this replica could not read, with the checksum that its data must have.
type Damage struct {
	*blockstore.ChecksumError
	CRC uint32
}

// holding says where this replica has a block: in the current content, and in versions.
type holding struct {
	Damage
	current  bool
	versions []uint64
}

func (x *Rescuer) locate(d Damage) (holding, error) {
	current, versions, err := x.c.Store().History().AllHolders(d.Chunk, d.Block, d.CRC)
	return holding{d, current, versions}, err
}

// Find returns a good copy of a block, and tries to repair this replica with it. It returns no data if there is no such
// copy, and an error if the target may have one.
func (x *Rescuer) Find(ctx context.Context, d Damage) ([]byte, error) {
	h, err := x.locate(d)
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

	_ = x.repair(ctx, h, good) // the scrub tries again
	return good, nil
}

// Restore repairs a block, unless it has become readable or is no longer used. It reports whether the block remains
// damaged. It returns an error if the target may have a good copy that this replica lacks.
func (x *Rescuer) Restore(ctx context.Context, d Damage) (damaged bool, err error) {
	h, err := x.locate(d)
	if err != nil {
		return true, err
	}
	if !h.current && len(h.versions) == 0 {
		return false, nil
	}

	good, err := x.search(ctx, h)
	if good == nil {
		own, everywhere := x.readOwn(h)
		if everywhere {
			return false, nil
		}
		good = own
	}
	if good == nil {
		return true, err
	}

	err = x.repair(ctx, h, good)
	return err != nil, err
}

// readOwn returns a good copy of the block from this replica, or nil, and reports whether all its copies are good.
func (x *Rescuer) readOwn(h holding) (good []byte, everywhere bool) {
	places := h.versions
	if h.current {
		places = append([]uint64{0}, places...)
	}

	everywhere = true
	off := h.Block * layout.BlockSize
	for _, version := range places {
		data := make([]byte, layout.BlockSize)
		var err error
		if version != 0 {
			_, err = x.c.Store().History().Read(version, h.Chunk, off, data, nil)
		} else {
			_, err = x.c.Store().Read(h.Chunk, off, data, nil)
		}

		if err == nil && layout.CRC(data) == h.CRC {
			good = data
		} else {
			everywhere = false
		}
	}
	return good, everywhere
}

// reread waits for a read error of this disk to pass, and returns the block if it does. Failed reads are fast, so
// without the pause a short fault would turn much of a raft snapshot into placeholders.
func (x *Rescuer) reread(ctx context.Context, h holding) []byte {
	for x.rereads < rereadsMax && x.r.clock.Sleep(ctx, rescuePause, x.r.stopped) == nil {
		x.rereads++
		data, _ := x.readOwn(h)
		if data != nil {
			return data
		}
	}
	return nil
}

// repair replaces this replica's block with a good copy.
func (x *Rescuer) repair(ctx context.Context, h holding, good []byte) (err error) {
	for _, version := range h.versions {
		inVersion := replaceInVersion(ctx, x.c, &blockstore.ChecksumError{Chunk: h.Chunk, Block: h.Block, Version: version}, good)
		err = errors.Join(err, inVersion)
	}
	if h.current {
		inCurrent := x.c.Own(ctx, func(cs *blockstore.Copyset) error { return cs.Repair(h.Chunk, h.Block*layout.BlockSize, good) })
		err = errors.Join(err, inCurrent)
	}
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
			return nil, fmt.Errorf("chunkserver %d does not say whether it has a good copy of a damaged block "+
				"(upgrade it if it runs 0.3.0 or earlier)", x.target)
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
// and an error if the target has had a read error.
func (x *Rescuer) ask(ctx context.Context, h holding) (good []byte, open []copyRequest, unreadable error) {
	type response struct {
		to   copyRequest
		data []byte
		err  error
	}
	off := h.Block * layout.BlockSize
	read := func(ctx context.Context, a copyRequest) (response, error) {
		var got Copy
		var err error
		if a.version != 0 {
			got.Data, err = x.r.peers.ReadVersion(ctx, a.of, x.c.id, a.version, h.Chunk, off, layout.BlockSize)
		} else {
			got, err = x.r.peers.ReadBlocks(ctx, a.of, x.c.id, h.Chunk, off, layout.BlockSize, a.from)
		}
		if LacksCopy(err) || Unreadable(err) {
			return response{to: a, err: err}, nil
		}
		return response{to: a, data: got.Data}, err
	}

	open = x.requests(h.versions)
	put := func(r response) error {
		if r.data != nil && layout.CRC(r.data) == h.CRC {
			good = r.data
			return nil
		}
		if r.to.of == x.target && Unreadable(r.err) {
			unreadable = fmt.Errorf("chunkserver %d %w (chunk %v block %d)", x.target, ErrUnreadable, h.Chunk, h.Block)
		}
		open = slices.DeleteFunc(open, func(a copyRequest) bool { return a == r.to })
		return ErrNoCopy
	}
	_ = firstCopy(ctx, x.r.clock, x.r.stopped, slices.Clone(open), read, put) // put has stored the result
	return good, open, unreadable
}

// requests returns the requests for a block that the given versions have here. A lagging replica may not have taken them
// yet, so each is also asked for its current content.
func (x *Rescuer) requests(versions []uint64) (all []copyRequest) {
	replicas := x.r.others(x.c)
	if !slices.Contains(replicas, x.target) {
		replicas = append(replicas, x.target)
	}

	for _, cs := range replicas {
		all = append(all, copyRequest{of: cs})
		if cs != x.target { // which may never catch up
			all = append(all, copyRequest{of: cs, from: x.index})
		}
		for _, version := range versions {
			all = append(all, copyRequest{of: cs, version: version})
		}
	}

	now := x.r.clock.Now()
	return slices.DeleteFunc(all, func(a copyRequest) bool { return now < x.silent[a] })
}

// leaveOut stops sending requests for a while.
func (x *Rescuer) leaveOut(silent []copyRequest) {
	for _, a := range silent {
		x.silent[a] = x.r.clock.Now() + rescueRest
	}
}
