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

// ErrNoPeer means that the copyset has no other peer.
var ErrNoPeer = errors.New("apply: there is no other peer")

// repairQueueMax bounds the damaged blocks that wait. One that finds no place is met again by the next try.
const repairQueueMax = 64

// stretchBlocks is the number of blocks that are repaired together in versions.
const stretchBlocks = 64

// Peers reads the replicas of other chunkservers.
type Peers interface {
	// ReadBlocks reads whole blocks of a replica. The data fits its checksums. from: the blocks as they are between two
	// entries, once that entry is applied; 0: as they are now, possibly in the middle of an entry.
	ReadBlocks(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64) (Copy, error)
	// ReadVersion reads whole blocks of a version of a volume.
	ReadVersion(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, version uint64, ch layout.ChunkID, off, length uint32) ([]byte, error)
}

// Repairer replaces damaged blocks by undamaged copies of other replicas.
//
//	         ┌─ read ── chunkserver 2 (lags: answers when it has caught up)
//	block ───┤
//	         └─ read ── chunkserver 3 ──► does it fit? ──► in place
type Repairer struct {
	self     layout.ChunkserverID
	peers    Peers
	clock    *sched.Clock
	stopped  <-chan struct{}
	event    func(what string, c *Content, err error)
	jobs     chan repairJob
	repaired atomic.Int64
}

// repairJob is a damaged block without which an entry can not be applied.
type repairJob struct {
	c *Content
	e *blockstore.ChecksumError
}

// NewRepairer returns the Repairer of chunkserver self. Calls end when stopped is closed. event reports each repair.
func NewRepairer(
	self layout.ChunkserverID, peers Peers, clock *sched.Clock, stopped <-chan struct{}, event func(what string, c *Content, err error),
) *Repairer {
	return &Repairer{self: self, peers: peers, clock: clock, stopped: stopped, event: event, jobs: make(chan repairJob, repairQueueMax)}
}

// Order queues the repair of a damaged block that an apply met, unless one is under way. The apply is tried again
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

// Run makes the ordered repairs until ctx ends.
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

// Waiting returns how many ordered repairs have not begun.
func (r *Repairer) Waiting() int { return len(r.jobs) }

// Repair replaces a damaged block by a good copy of another peer. The store takes only bytes that fit the checksum which
// it has for the block, so a copy that is older or newer changes nothing. The error is that of the last peer asked.
func (r *Repairer) Repair(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	if e.Version != 0 {
		return r.fetchVersion(ctx, c, e)
	}
	return r.fetch(ctx, c, e, false)
}

// fetchVersion repairs a block of a version, and asks the other peers one after the other.
func (r *Repairer) fetchVersion(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	err, off := ErrNoPeer, e.Block*layout.BlockSize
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

// replaceInVersion writes a block of a version in place, for images and log entries that have it too. Then it moves the
// block, because the sector may stay bad. One of the two is enough: the sector may refuse the write, or the disk be full.
func replaceInVersion(ctx context.Context, c *Content, e *blockstore.ChecksumError, data []byte) error {
	off := e.Block * layout.BlockSize
	inPlace := c.Store().History().Repair(e.Version, e.Chunk, off, data)
	err := c.Own(ctx, func(cs *blockstore.Copyset) error { return cs.History().Move(e.Version, e.Chunk, off, data) })
	if inPlace == nil {
		return nil
	}
	return err
}

// repairVersions repairs the stretch that begins with a damaged block, in each version of the volume. The version in e
// may have been dropped, and others may share its blocks.
func (r *Repairer) repairVersions(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	h := c.Store().History()
	stretch := make([]byte, (stretchBlocks-e.Block%stretchBlocks)*layout.BlockSize)
	for _, n := range h.Of(e.Chunk.Volume) {
		for range stretchBlocks {
			var damaged *blockstore.ChecksumError
			if _, err := h.Read(n, e.Chunk, e.Block*layout.BlockSize, stretch, nil); !errors.As(err, &damaged) {
				break // the next image meets any other error
			}
			if err := r.fetchVersion(ctx, c, damaged); err != nil {
				return err
			}
		}
	}
	return nil
}

// others returns the chunkservers of the other peers.
func (r *Repairer) others(c *Content) []layout.ChunkserverID {
	where := slices.Compact(slices.Sorted(maps.Values(c.Members().Chunkservers)))
	return slices.DeleteFunc(where, func(cs layout.ChunkserverID) bool { return cs == r.self })
}

// RepairBehind repairs a damaged block, and all damaged blocks behind it in the same chunk, which the next read would
// meet.
func (r *Repairer) RepairBehind(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	if e.Version != 0 {
		if err := r.repairVersions(ctx, c, e); err != nil {
			return err
		}
	}
	for at := e.Block; ; {
		v, err := c.Store().Verify(e.Chunk, at)
		if err != nil {
			return err
		}
		for _, d := range v.Damaged {
			if err := r.Repair(ctx, c, d); err != nil {
				return err
			}
		}
		if at = v.Next; at == 0 {
			return nil
		}
	}
}

// fetch asks the other peers for a block and replaces it by the first copy that fits. entry: an entry can not be
// applied without the block. Then an undamaged copy fits too if its peer has applied as much as this one.
func (r *Repairer) fetch(ctx context.Context, c *Content, e *blockstore.ChecksumError, entry bool) error {
	off := e.Block * layout.BlockSize
	read := func(ctx context.Context, a copyRequest) (Copy, error) {
		return r.peers.ReadBlocks(ctx, a.of, c.id, e.Chunk, off, layout.BlockSize, a.from)
	}
	put := func(good Copy) error {
		if entry {
			return c.Mend(ctx, e.Chunk, off, &good)
		}
		return c.Own(ctx, func(cs *blockstore.Copyset) error { return cs.Repair(e.Chunk, off, good.Data) })
	}
	if err := firstCopy(ctx, r.clock, r.stopped, copyRequests(r.others(c), c.Applied()), read, put); err != nil {
		return fmt.Errorf("apply: copyset %d: %w", c.id, err)
	}
	r.repaired.Add(1)
	return nil
}

// copyRequest asks a chunkserver for a copy. It answers after it has applied the entries up to from; 0: at once.
type copyRequest struct {
	of   layout.ChunkserverID
	from uint64
}

// copyRequests returns two requests for each chunkserver. One is answered at once, because a replica that lags may have
// the copy and never catch up. The other is answered when the replica has caught up.
func copyRequests(of []layout.ChunkserverID, from uint64) []copyRequest {
	all := make([]copyRequest, 0, 2*len(of))
	for _, cs := range of {
		all = append(all, copyRequest{cs, 0}, copyRequest{cs, from})
	}
	return all
}

// copied is the answer to a copyRequest: a copy or an error.
type copied[C any] struct {
	c   C
	err error
}

// firstCopy sends all requests at once. It passes the answers to put, in the order of their arrival, until put returns
// nil. Otherwise it returns the last error of read or put. Before it returns, it stops the remaining reads and waits
// for them.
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
	last := ErrNoPeer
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
