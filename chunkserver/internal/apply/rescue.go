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
	// rescueRounds is how often a replica is asked before its lack of a good copy is believed. A read error may pass.
	rescueRounds = 3
	// rescuePatience is how long a replica that does not respond is asked, every rescuePause. It outlasts a restart.
	rescuePatience = 30 * time.Second
	rescuePause    = 200 * time.Millisecond
	// rescueRest is how long that replica is then left out, so that not every damaged block waits for it.
	rescueRest = 2 * time.Minute
)

// ErrNoCopy means that a replica has responded, and that its block is damaged or does not exist.
var ErrNoCopy = errors.New("apply: the replica has no good copy")

// LacksCopy reports whether an error from reading a replica's block shows that the replica has no good copy. After any
// other error it may have one.
func LacksCopy(err error) bool {
	return errors.Is(err, ErrNoCopy) || errors.Is(err, blockstore.ErrNoVersion) || errors.Is(err, blockstore.ErrLost) ||
		errors.As(err, new(*blockstore.ChecksumError)) || errors.As(err, new(*blockstore.CorruptError))
}

// Rescuer finds good copies of the damaged blocks that one raft snapshot hits. It is not safe for concurrent use.
//
// Invariant: it gives a block up only if each other member has reported that it has no good copy, or has been silent for
// rescuePatience. The receiver must have reported, because the raft snapshot replaces its blocks.
type Rescuer struct {
	r *Repairer
	c *Content
	// index is that of the raft snapshot.
	index    uint64
	receiver layout.ChunkserverID
	// silent has the requests that got no response, each with the time until which it is left out.
	silent map[copyRequest]time.Duration
}

// NewRescuer returns the Rescuer for a raft snapshot of c at an index.
func (r *Repairer) NewRescuer(c *Content, index uint64, receiver layout.ChunkserverID) *Rescuer {
	return &Rescuer{r: r, c: c, index: index, receiver: receiver, silent: map[copyRequest]time.Duration{}}
}

// Find returns a copy of a damaged block that has the checksum crc, and repairs this replica with it. It returns no
// data if there is no such copy, and an error if the receiver may have one.
func (x *Rescuer) Find(ctx context.Context, e *blockstore.ChecksumError, crc uint32) ([]byte, error) {
	current, version, err := x.c.Store().History().Holders(e.Chunk, e.Block, crc)
	if err != nil {
		return nil, err
	}
	block := &blockstore.ChecksumError{Copyset: e.Copyset, Chunk: e.Chunk, Block: e.Block, Version: version}
	good, err := x.search(ctx, block, crc)
	if good == nil {
		return nil, err
	}
	if version != 0 {
		err = replaceInVersion(ctx, x.c, block, good)
	}
	if current {
		err = errors.Join(err, x.c.Own(ctx, func(cs *blockstore.Copyset) error { return cs.Repair(e.Chunk, e.Block*layout.BlockSize, good) }))
	}
	if err == nil {
		x.r.repaired.Add(1)
	}
	x.r.event("repair of damage found by a raft snapshot", x.c, err)
	return good, nil
}

// search asks the other members until one has the block, or the invariant allows giving it up.
func (x *Rescuer) search(ctx context.Context, e *blockstore.ChecksumError, crc uint32) ([]byte, error) {
	clock := x.r.clock
	deadline := clock.Now() + rescuePatience
	for round := 1; ; round++ {
		good, open := x.ask(ctx, e, crc)
		switch {
		case good != nil:
			return good, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case len(open) == 0 && round >= rescueRounds:
			return nil, nil
		case len(open) == 0:
			continue
		case clock.Now() >= deadline:
			return nil, x.giveUp(e, open)
		}
		if err := clock.Sleep(ctx, rescuePause, x.r.stopped); err != nil {
			return nil, err
		}
	}
}

// ask sends one round of requests. It returns the first good copy, or else the requests that remain open.
func (x *Rescuer) ask(ctx context.Context, e *blockstore.ChecksumError, crc uint32) (good []byte, open []copyRequest) {
	type response struct {
		to   copyRequest
		data []byte
	}
	off := e.Block * layout.BlockSize
	read := func(ctx context.Context, a copyRequest) (response, error) {
		var got Copy
		var err error
		if a.version != 0 {
			got.Data, err = x.r.peers.ReadVersion(ctx, a.of, x.c.id, a.version, e.Chunk, off, layout.BlockSize)
		} else {
			got, err = x.r.peers.ReadBlocks(ctx, a.of, x.c.id, e.Chunk, off, layout.BlockSize, a.from)
		}
		if LacksCopy(err) {
			return response{to: a}, nil
		}
		return response{a, got.Data}, err
	}
	open = x.requests(e.Version)
	put := func(r response) error {
		if r.data != nil && layout.CRC(r.data) == crc {
			good = r.data
			return nil
		}
		open = slices.DeleteFunc(open, func(a copyRequest) bool { return a == r.to })
		return ErrNoCopy
	}
	_ = firstCopy(ctx, x.r.clock, x.r.stopped, slices.Clone(open), read, put) // good and open have the result
	return good, open
}

// requests returns the requests for a block that a version, which may be 0, has here. A lagging replica has not taken the
// version yet, so each is also asked for its current content.
func (x *Rescuer) requests(version uint64) (all []copyRequest) {
	for _, cs := range x.r.others(x.c) {
		all = append(all, copyRequest{of: cs})
		if cs != x.receiver { // which cannot catch up
			all = append(all, copyRequest{of: cs, from: x.index})
		}
		if version != 0 {
			all = append(all, copyRequest{of: cs, version: version})
		}
	}
	now := x.r.clock.Now()
	return slices.DeleteFunc(all, func(a copyRequest) bool { return now < x.silent[a] })
}

// giveUp leaves out the open requests for a while. It returns an error instead if one is for the receiver.
func (x *Rescuer) giveUp(e *blockstore.ChecksumError, open []copyRequest) error {
	if slices.ContainsFunc(open, func(a copyRequest) bool { return a.of == x.receiver }) {
		return fmt.Errorf("chunkserver %d does not say whether it has a good copy of a damaged block (upgrade it if it runs 0.3.0 or earlier): %w",
			x.receiver, e)
	}
	for _, a := range open {
		x.silent[a] = x.r.clock.Now() + rescueRest
	}
	return nil
}
