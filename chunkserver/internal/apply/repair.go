package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errNoPeer means that the copyset has no other peer.
var errNoPeer = errors.New("apply: there is no other peer")

// repairQueueMax limits the queued repairs. If the queue is full, the entry's next retry requests the repair again.
const repairQueueMax = 64

// Peers reads the replicas of other chunkservers.
type Peers interface {
	// ReadBlocks reads and verifies whole blocks of a replica. If from is not 0, the replica waits until that entry is
	// applied and reads between two entries. Otherwise it reads immediately, possibly in the middle of an entry.
	ReadBlocks(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64) (Copy, error)
	// ReadVersion reads whole blocks of a version of a volume.
	ReadVersion(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, version uint64, ch layout.ChunkID, off, length uint32) ([]byte, error)
}

// Repairer replaces damaged blocks with good copies from other replicas.
//
//	         ┌─ read ── chunkserver 2 (lagging: responds once it has caught up)
//	block ───┤
//	         └─ read ── chunkserver 3 ──► checksum matches? ──► replace
type Repairer struct {
	self     layout.ChunkserverID
	peers    Peers
	clock    *sched.Clock
	stopped  <-chan struct{}
	event    func(what string, c *Content, err error)
	jobs     chan repairJob
	repaired atomic.Int64
}

// repairJob is a damaged block that prevents an entry from being applied.
type repairJob struct {
	c *Content
	e *blockstore.ChecksumError
}

// NewRepairer returns the Repairer of chunkserver self. Calls return when stopped is closed. event reports each repair.
func NewRepairer(
	self layout.ChunkserverID, peers Peers, clock *sched.Clock, stopped <-chan struct{}, event func(what string, c *Content, err error),
) *Repairer {
	return &Repairer{self: self, peers: peers, clock: clock, stopped: stopped, event: event, jobs: make(chan repairJob, repairQueueMax)}
}

// Order queues the repair of a damaged block that an entry hit, unless one is in progress. The entry is retried
// meanwhile.
func (r *Repairer) Order(c *Content, e *blockstore.ChecksumError) {
	if c.repairing.Swap(true) {
		return
	}
	select {
	case r.jobs <- repairJob{c, e}:
	default:
		c.repairing.Store(false)
	}
}

// Run performs the queued repairs until ctx is done.
func (r *Repairer) Run(ctx context.Context) {
	for {
		j, err := sched.Recv(ctx, r.clock, r.jobs, nil)
		if err != nil {
			return
		}
		err = r.fetch(ctx, j.c, j.e, true)
		j.c.repairing.Store(false)
		r.event("block repaired", j.c, err)
		if err == nil {
			j.c.Retry()
		}
	}
}

// Repaired returns how many damaged blocks were repaired since the start.
func (r *Repairer) Repaired() int64 { return r.repaired.Load() }

// Waiting returns the number of queued repairs.
func (r *Repairer) Waiting() int { return len(r.jobs) }

// Repair replaces a damaged block with another peer's copy. The store accepts only data that matches its checksum for
// the block, so an older or newer copy changes nothing. On failure it returns the last peer's error.
func (r *Repairer) Repair(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	if e.Version != 0 {
		return r.fetchVersion(ctx, c, e)
	}
	return r.fetch(ctx, c, e, false)
}

// fetchVersion repairs a block of a version, trying the other peers in turn.
func (r *Repairer) fetchVersion(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	err := errNoPeer
	off := e.Block * layout.BlockSize
	for _, cs := range r.others(c) {
		var data []byte
		if data, err = r.peers.ReadVersion(ctx, cs, c.id, e.Version, e.Chunk, off, layout.BlockSize); err != nil {
			continue
		}
		if err = replaceInVersion(ctx, c, e, data); err == nil {
			r.repaired.Add(1)
			return nil
		}
	}
	return fmt.Errorf("apply: copyset %d: %w", c.id, err)
}

// replaceInVersion rewrites a version's block in place, for the raft snapshots and log entries that share it. It then
// moves the block, because the sector may stay bad. Either step is enough: the sector may reject the write, or the disk
// may be full.
func replaceInVersion(ctx context.Context, c *Content, e *blockstore.ChecksumError, data []byte) error {
	off := e.Block * layout.BlockSize
	inPlace := c.Store().History().Repair(e.Version, e.Chunk, off, data)
	err := c.Own(ctx, func(cs *blockstore.Copyset) error { return cs.History().Move(e.Version, e.Chunk, off, data) })
	if inPlace == nil {
		return nil
	}
	return err
}

// others returns the chunkservers of the other peers.
func (r *Repairer) others(c *Content) []layout.ChunkserverID {
	where := slices.Compact(slices.Sorted(maps.Values(c.Members().Chunkservers)))
	return slices.DeleteFunc(where, func(cs layout.ChunkserverID) bool { return cs == r.self })
}

// fetch requests a block from the other peers and replaces it with the first matching copy. If entry is set, the block
// is needed to apply an entry, and any undamaged copy from a peer that has applied at least as much is accepted too.
func (r *Repairer) fetch(ctx context.Context, c *Content, e *blockstore.ChecksumError, entry bool) error {
	off := e.Block * layout.BlockSize
	read := func(ctx context.Context, a copyRequest) (Copy, error) {
		return r.peers.ReadBlocks(ctx, a.of, c.id, e.Chunk, off, layout.BlockSize, a.from)
	}
	put := func(good Copy) error {
		if entry {
			return c.RepairForEntry(ctx, e.Chunk, off, &good)
		}
		return c.Own(ctx, func(cs *blockstore.Copyset) error { return cs.Repair(e.Chunk, off, good.Data) })
	}
	if err := firstCopy(ctx, r.clock, r.stopped, copyRequests(r.others(c), c.Applied()), read, put); err != nil {
		return fmt.Errorf("apply: copyset %d: %w", c.id, err)
	}
	r.repaired.Add(1)
	return nil
}

// copyRequest asks a chunkserver for a copy. It responds once it has applied the entries up to from, or immediately for
// 0. version is the version to read, or 0 for the current content.
type copyRequest struct {
	of            layout.ChunkserverID
	from, version uint64
}

// copyRequests returns two requests for each chunkserver. One is served immediately, because a lagging replica may have
// the copy and never catch up. The other is served once the replica has caught up.
func copyRequests(of []layout.ChunkserverID, from uint64) []copyRequest {
	all := make([]copyRequest, 0, 2*len(of))
	for _, cs := range of {
		all = append(all, copyRequest{of: cs}, copyRequest{of: cs, from: from})
	}
	return all
}

// copied is the response to a copyRequest: a copy or an error.
type copied[C any] struct {
	c   C
	err error
}

// firstCopy sends all requests concurrently and passes the responses to put as they arrive, until put returns nil.
// Otherwise it returns the last error from read or put. It cancels and waits for the remaining reads before it returns.
func firstCopy[C any](
	ctx context.Context, clock *sched.Clock, stopped <-chan struct{}, requests []copyRequest,
	read func(context.Context, copyRequest) (C, error), put func(C) error,
) error {
	tasks := clock.NewTasks()
	defer tasks.Stop()
	got := make(chan copied[C], len(requests))
	for _, a := range requests {
		tasks.Run(func(ctx context.Context) {
			c, err := read(ctx, a)
			got <- copied[C]{c, err}
		})
	}
	last := errNoPeer
	for range requests {
		c, err := sched.Recv(ctx, clock, got, stopped)
		if err != nil {
			return errors.Join(err, last)
		}
		if c.err == nil {
			c.err = put(c.c)
		}
		if c.err == nil {
			return nil
		}
		last = c.err
	}
	return last
}
