package chunkrpc

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// read is a read, an allocation query or a search for chunks in flight.
type read struct {
	se     *session
	g      group
	access multiraft.Access
	chunk  layout.ChunkID
	off, n uint32
	id     uint64
	weight int
	op     chunkwire.Op
	tries  int
	// repairedTo is the block after the last one that was repaired.
	repairedTo uint32
	// raised is set once a raise of this read has been applied.
	raised bool

	join join
}

// read starts a read. A short one is left to serveCached.
func (se *session) read(g group, p *chunkwire.Request, weight int) {
	r := reads.Get().(*read)
	*r = read{
		se: se, g: g, id: p.ID, weight: weight, off: p.Offset, n: p.Length, op: p.Op,
		chunk: p.Chunk, access: multiraft.Access{Initiator: p.Initiator, Access: p.AccessGeneration, Fence: p.Fence},
	}
	err := r.checkRange()
	unfenced := r.access.Fence.Epoch == 0 || r.access.Initiator == 0
	noVolume := r.chunk.Volume == 0 || r.access.Access == layout.DeletedAccess
	switch {
	case err == nil && r.op == chunkwire.Read && r.n > readMax:
		err = fmt.Errorf("read of %d bytes", r.n)
	case err == nil && (unfenced || noVolume):
		err = errors.New("no volume, fence or access generation")
	}
	if err != nil {
		se.invalid(p, weight, err)
		return
	}

	g.ConfirmRead(&se.arrived, (*confirmation)(r))
	if r.op == chunkwire.Allocation || r.n > inlineReadMax || se.shortBytes+weight > inlineBytesMax {
		r.queue()
		return
	}
	se.short = append(se.short, r)
	se.shortBytes += weight
}

// checkRange validates the bytes or the chunks that the request covers.
func (r *read) checkRange() error {
	if r.op != chunkwire.FindChunks {
		return copyset.CheckRange(r.off, r.n)
	}
	if r.n == 0 || r.n > chunkwire.FindChunksMax || r.n > math.MaxUint32-r.chunk.Index {
		return fmt.Errorf("%d chunks from chunk %d", r.n, r.chunk.Index)
	}
	return nil
}

// serveCached serves the short reads whose data is in memory, and sends their responses together. The others become
// direct reads, or go to the readers, so it never waits for the disk.
func (se *session) serveCached() {
	weight := 0
	size := 0
	missed := se.short[:0]
	for _, r := range se.short {
		p := r.cached()
		if p == nil && r.op == chunkwire.FindChunks { // it has nothing to prefetch
			r.queue()
			continue
		}
		if p == nil {
			if !se.s.direct.start(r, false) {
				missed = append(missed, r)
			}
			continue
		}
		p = r.confirmed(p)
		if p == nil {
			continue
		}
		if size+length(p) > batchBytes {
			se.sendServed(weight)
			weight, size = 0, 0
		}
		se.served = append(se.served, p)
		weight += r.weight
		size += length(p)
		r.free()
	}
	queueCold(missed)
	if len(se.served) > 0 {
		se.sendServed(weight)
	}
	clear(se.short)
	se.short = se.short[:0]
	se.shortBytes = 0
}

// sendServed sends the responses in se.served, whose requests had the given total weight.
func (se *session) sendServed(weight int) {
	se.enqueue(weight, se.served...)
	clear(se.served)
	se.served = se.served[:0]
	se.conn.Flush()
}

// cached returns the response if the read needs neither the disk nor a raise, and nil otherwise.
func (r *read) cached() *chunkwire.Response {
	if r.op == chunkwire.FindChunks {
		runs, ok := r.g.FindChunksCached(r.chunk, r.n, &r.access)
		if !ok {
			return nil
		}
		p := reply(r.id, &multiraft.Reply{Status: multiraft.Done, Outcome: copyset.Outcome{Code: copyset.OK}})
		p.Runs = runs
		return p
	}
	p := acquire()
	reserve(p, int(r.n))
	crcs, res, ok := r.g.ReadCached(r.chunk, r.off, p.Data, p.CRCs[:0], &r.access)
	p.CRCs = crcs
	if !ok || res.Status == multiraft.Behind {
		release(p)
		return nil
	}
	return r.response(p, &res)
}

var reads = sync.Pool{New: func() any { return new(read) }}

// queue hands the read to a reader.
func (r *read) queue() {
	if !r.se.s.readers.add(r, r.chunk.Volume, r.n) {
		r.refuse()
	}
}

// refuse ends a read that found the queue full.
func (r *read) refuse() { r.finish(reply(r.id, &multiraft.Reply{Status: multiraft.Busy})) }

// finish ends the read with its result, which is sent once the read is confirmed.
func (r *read) finish(p *chunkwire.Response) {
	p = r.confirmed(p)
	if p != nil {
		r.respond(p)
	}
}

func (r *read) respond(p *chunkwire.Response) {
	se, weight := r.se, r.weight
	r.free()
	se.answer(weight, p)
}

func (r *read) free() {
	*r = read{}
	reads.Put(r)
}

// run performs the read, and retries it after raising the copyset's fence or repairing a damaged block.
func (r *read) run(ctx context.Context) {
	for {
		p, res := r.once()
		r.tries++
		switch {
		case res.Status == multiraft.Behind && r.tries < triesMax:
			release(p)
			r.raise()
			return
		case res.Status == multiraft.Damaged && r.tries < triesMax:
			err := r.repair(ctx, res.Err)
			if err == nil {
				release(p)
				continue
			}
			if errors.Is(err, multiraft.ErrDiskFailed) { // the client tries the next leader
				release(p)
				p = reply(r.id, &multiraft.Reply{Status: multiraft.Failed, Err: err})
			}
		}
		r.finish(p)
		return
	}
}

// once makes a single attempt.
func (r *read) once() (*chunkwire.Response, multiraft.Reply) {
	p := acquire()
	var res multiraft.Reply
	switch r.op {
	case chunkwire.Allocation:
		p.Runs, res = r.g.Allocated(r.chunk, r.off, r.n, nil, &r.access)
	case chunkwire.FindChunks:
		p.Runs, res = r.g.FindChunks(r.chunk, r.n, r.raised, &r.access)
	default:
		reserve(p, int(r.n))
		p.CRCs, res = r.g.Read(r.chunk, r.off, p.Data, p.CRCs[:0], &r.access)
	}
	return r.response(p, &res), res
}

// response returns p, which has the data of an attempt, if that succeeded. Otherwise it releases p and returns a refusal.
func (r *read) response(p *chunkwire.Response, res *multiraft.Reply) *chunkwire.Response {
	if res.Status == multiraft.Done && res.Outcome.Code == copyset.OK {
		p.ID = r.id
		p.Status = chunkwire.OK
		return p
	}
	release(p)
	return reply(r.id, res)
}

// raise proposes raising the copyset's fence to the read's. Done then retries the read.
func (r *read) raise() {
	r.g.Propose(&copyset.Command{
		Op: copyset.OpRaise, Chunk: layout.ChunkID{Volume: r.chunk.Volume},
		Initiator: r.access.Initiator, Fence: r.access.Fence, Access: r.access.Access,
	}, r)
}

// Done resumes the read after a raise.
func (r *read) Done(res multiraft.Reply) {
	if res.Status == multiraft.Done && res.Outcome.Code == copyset.OK {
		r.raised = true
		r.queue()
		return
	}
	r.finish(reply(r.id, &res))
}

// repair replaces a damaged block with another peer's copy. An attempt that has reached a later block does not count
// against triesMax, because bad sectors come in runs.
func (r *read) repair(ctx context.Context, err error) error {
	var damaged *blockstore.ChecksumError
	if !errors.As(err, &damaged) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	if err := r.se.s.groups.repair(ctx, r.g, damaged); err != nil {
		return err
	}
	if damaged.Block >= r.repairedTo {
		r.repairedTo = damaged.Block + 1
		r.tries--
	}
	return nil
}
