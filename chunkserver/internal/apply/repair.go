package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// errNoPeer means that the copyset has no other peer.
var errNoPeer = errors.New("apply: there is no other peer")

// ErrLocal means that a repair has failed because of this replica. That says nothing about the other copies.
var ErrLocal = errors.New("this replica cannot take a copy")

// repairQueueMax limits the queued repairs. If the queue is full, the entry's next retry requests the repair again.
const repairQueueMax = 64

// A repair waits up to catchUpMax for this replica to apply the entries that a copy may contain, and checks every catchUpPoll.
const (
	catchUpMax  = 2 * time.Second
	catchUpPoll = 5 * time.Millisecond
)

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
//	         └─ read ── chunkserver 3 ──► the same version? ──► replace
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

type blockOfChunk struct {
	chunk layout.ChunkID
	block uint32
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
		block := blockOfChunk{j.e.Chunk, j.e.Block}
		again := block == j.c.repairedLast
		if err == nil {
			j.c.repairedLast = block
		}
		j.c.repairing.Store(false)
		r.event("block repaired", j.c, err)
		if err == nil && !again { // a disk that cannot read what it has written would otherwise keep both replicas busy
			j.c.Retry()
		}
	}
}

// Repaired returns how many damaged blocks were repaired since the start.
func (r *Repairer) Repaired() int64 { return r.repaired.Load() }

// Waiting returns the number of queued repairs.
func (r *Repairer) Waiting() int { return len(r.jobs) }

// Repair replaces a damaged block with another peer's copy of the same version; see identity.go. On failure it returns
// ErrLocal, or else the last peer's error.
func (r *Repairer) Repair(ctx context.Context, c *Content, e *blockstore.ChecksumError) error {
	return r.fetch(ctx, c, e, false)
}

// replace puts a good copy into a version that has a damaged block, or into the current content for 0. Only the applier may
// call it.
//
// A version's block is rewritten in place, for the raft snapshots and log entries that share it. It is then moved, because
// the sector may stay bad. Either step is enough: the sector may reject the write, or the disk may be full.
func replace(cs *blockstore.Copyset, d Damage, version uint64, data []byte) error {
	off := d.Block * layout.BlockSize
	if version == 0 {
		return cs.Repair(d.Chunk, off, data)
	}
	inPlace := cs.History().Repair(version, d.Chunk, off, data)
	err := cs.History().Move(version, d.Chunk, off, data)
	if inPlace == nil {
		return nil
	}
	return err
}

// repairNamed puts a good copy where d was read. If the block has been overwritten since, a version may still have it.
func (c *Content) repairNamed(ctx context.Context, d Damage, data []byte) error {
	return c.Own(ctx, func(cs *blockstore.Copyset) error {
		h, err := c.locate(d)
		switch {
		case err != nil:
			return err
		case d.Version != 0 || h.current:
			return replace(cs, d, d.Version, data)
		case len(h.versions) > 0:
			return replace(cs, d, h.versions[0], data)
		}
		return nil
	})
}

// others returns the chunkservers of the other peers.
func (r *Repairer) others(c *Content) []layout.ChunkserverID {
	where := slices.Compact(slices.Sorted(maps.Values(c.Members().Chunkservers)))
	return slices.DeleteFunc(where, func(cs layout.ChunkserverID) bool { return cs == r.self })
}

// fetch requests a block from the other peers and replaces it with the first copy of the same version. If entry is set, the
// block is needed to apply an entry, and any undamaged copy from a peer that has applied at least as much is accepted too.
func (r *Repairer) fetch(ctx context.Context, c *Content, e *blockstore.ChecksumError, entry bool) error {
	var applied uint64
	h, err := owned(ctx, c, func() (holding, error) {
		applied = c.Applied()
		h, _, err := c.identify(e)
		if entry && errors.Is(err, errBlockAhead) {
			return holding{}, nil
		}
		return h, err
	})
	if err != nil {
		return fmt.Errorf("apply: copyset %d: %w: %w", c.id, ErrLocal, err)
	}
	identified := h.ChecksumError != nil
	if !identified && !entry { // the block has been discarded
		return nil
	}

	var requests []copyRequest
	newer := func(of layout.ChunkserverID) copyRequest { return copyRequest{of: of, chunk: e.Chunk, from: applied} }
	for _, cs := range r.others(c) {
		if identified {
			requests = append(requests, h.requests(cs, true)...)
		}
		if entry && !slices.Contains(requests, newer(cs)) {
			requests = append(requests, newer(cs))
		}
	}

	read := func(ctx context.Context, q copyRequest) (response, error) {
		if identified && q.chunk == h.Chunk {
			return r.examine(ctx, c, h, q, !entry)
		}
		got, err := r.read(ctx, c, q, e.Block)
		return response{to: q, Copy: got}, err
	}
	var newest uint64 // the last entry that a copy may contain
	var local error   // why a good copy was not stored
	put := func(got response) error {
		newest = max(newest, got.At.Index, got.Through)
		switch {
		case got.verdict == sameVersion:
			local = c.repairNamed(ctx, h.Damage, got.Data)
			return local
		case entry && got.to == newer(got.to.of):
			return c.RepairForEntry(ctx, e.Chunk, e.Block*layout.BlockSize, &got.Copy)
		case got.verdict == unproven:
			return fmt.Errorf("%w: %w", ErrOtherVersion, e)
		}
		return e
	}
	err = firstCopy(ctx, r.clock, r.stopped, requests, read, put)
	if err != nil && !entry && h.current && r.overwritten(ctx, c, h.Damage, newest) {
		return nil
	}
	// The others may have overwritten the block with an entry that a stopped replica never applies.
	if err != nil && (local != nil || c.stopped() || errors.Is(ctx.Err(), context.Canceled)) {
		return fmt.Errorf("apply: copyset %d: %w: %w", c.id, ErrLocal, cmp.Or(local, err))
	}
	if err != nil {
		return fmt.Errorf("apply: copyset %d: %w", c.id, err)
	}
	r.repaired.Add(1)
	return nil
}

// overwritten reports whether this replica no longer has a damaged block. It first waits for the entries up to index, because
// the other replicas may have applied a write before this one.
func (r *Repairer) overwritten(ctx context.Context, c *Content, d Damage, index uint64) bool {
	r.catchUp(ctx, c, index)
	h, err := c.holdingOf(ctx, d)
	if err != nil {
		return errors.Is(err, errBlockAhead) // an entry has had it replaced
	}
	return !h.current && len(h.versions) == 0
}

// copyRequest asks a chunkserver for a copy. It responds once it has applied the entries up to from, or immediately for
// 0. version is the version to read, or 0 for the current content.
type copyRequest struct {
	of            layout.ChunkserverID
	chunk         layout.ChunkID
	from, version uint64
}

// requests returns the requests for a block to one chunkserver. That for its current content is served immediately, because a
// lagging replica may have the copy, lack the versions, and never catch up. If patient is set, another is served once the
// replica has caught up.
func (h holding) requests(of layout.ChunkserverID, patient bool) []copyRequest {
	all := []copyRequest{{of: of, chunk: h.Chunk}}
	if patient && !h.span.empty() {
		all = append(all, copyRequest{of: of, chunk: h.Chunk, from: h.span.Last})
	}
	for _, version := range h.versions {
		all = append(all, copyRequest{of: of, chunk: h.Chunk, version: version})
	}
	if h.Version != 0 && !slices.Contains(h.versions, h.Version) { // it was dropped here
		all = append(all, copyRequest{of: of, chunk: h.Chunk, version: h.Version})
	}
	return all
}

// response is the copy that a request has returned, and how it compares with the damaged block.
type response struct {
	Copy
	to      copyRequest
	verdict verdict
}

// read sends a request.
func (r *Repairer) read(ctx context.Context, c *Content, q copyRequest, block uint32) (got Copy, err error) {
	if c.node.OtherHistory() {
		return got, ErrTwoHistories
	}
	off := block * layout.BlockSize
	if q.version == 0 {
		return r.peers.ReadBlocks(ctx, q.of, c.id, q.chunk, off, layout.BlockSize, q.from)
	}
	got.Data, err = r.peers.ReadVersion(ctx, q.of, c.id, q.version, q.chunk, off, layout.BlockSize)
	return got, err
}

// examine sends a request, and finds out whether the copy is the same version as a damaged block. If wait is set, it may wait
// for this replica to apply further entries.
func (r *Repairer) examine(ctx context.Context, c *Content, h holding, q copyRequest, wait bool) (response, error) {
	got, err := r.read(ctx, c, q, h.Block)
	if err != nil {
		return response{to: q}, err
	}
	v := c.judge(h.Damage, q, &got)

	// The replica may lag behind the block's date, or not have said how far it is.
	if v == unproven && q.from == 0 && got.At.Index < h.span.First {
		h.Damage = c.extendByLog(ctx, h.Damage, got.At.Index)
		v = c.judge(h.Damage, q, &got)
	}

	// An inherited block has no span. But a replica responds to this request only if it has applied the block's date.
	mayHaveApplied := got.At.Index == 0 || got.At.Index >= h.span.First
	if v == unproven && q.from == 0 && got.Span.empty() && mayHaveApplied && !h.span.empty() {
		since := copyRequest{of: q.of, chunk: q.chunk, from: h.span.First}
		again, err := r.read(ctx, c, since, h.Block)
		if err == nil {
			got, v = again, c.judge(h.Damage, since, &again)
		}
	}

	// The copy is the same version if the entries that it may contain leave the block unchanged here.
	if v == unproven && wait && h.current && got.Through > h.span.Last && r.catchUp(ctx, c, got.Through) {
		later, err := c.holdingOf(ctx, h.Damage)
		if err == nil {
			v = c.judge(later.Damage, q, &got)
		}
	}
	return response{Copy: got, to: q, verdict: v}, nil
}

// catchUp waits a limited time until an entry is applied, and reports whether it is.
func (r *Repairer) catchUp(ctx context.Context, c *Content, index uint64) bool {
	deadline := r.clock.Now() + catchUpMax
	for c.Applied() < index && r.clock.Now() < deadline {
		err := r.clock.Sleep(ctx, catchUpPoll, r.stopped)
		if err != nil {
			return false
		}
	}
	return c.Applied() >= index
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
