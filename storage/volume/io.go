package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkstatus"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Run is a range of the volume that is either entirely allocated or entirely unallocated.
type Run struct {
	Offset, Length int64
	Allocated      bool
}

// piece is one extent of an operation in progress.
type piece struct {
	attempt chunkclient.Attempt
	request chunkwire.Request
	// sent is set while a request is in flight. It is false before the first one, and after a rejection that requires
	// resending.
	sent bool
	// done is set if the response was OK.
	done bool
	// claim is the claim on the piece's copyset. It is nil before the first request, and for reads.
	claim *claim
	crcs  []uint32
	// buf receives a read that was widened to whole blocks. skip is the offset of the requested range within it.
	skip uint32
	buf  []byte
	dst  []byte
	// result and err are the outcome, once finishAll has returned.
	result chunkwire.Result
	err    error
}

// exchange returns the compare and write as its copyset identifies it.
func (p *piece) exchange() exchange {
	r := &p.request
	return exchange{r.Initiator, r.Fence.Epoch, r.Seq, r.Copyset, r.Chunk.Volume}
}

// operation is one call to a Handle's method. It checks that the initiator still wants it, sends its pieces, and
// retries them where that is safe. Operations are pooled.
type operation struct {
	handle *Handle
	// tenancy is the last tenancy in which the operation passed a liveness check. wanted is when the initiator last
	// showed that it wants the operation.
	tenancy tenancy
	wanted  wanted
	volume  layout.VolumeID
	// bytes is the operation's share of Client.budget. It has that share while charged is set.
	bytes   int64
	charged bool
	// waited is how long the operation has waited for the budget and for windows.
	waited  time.Duration
	extents []layout.Extent
	pieces  []piece
	// later are the pieces that have begun and that nobody is finishing yet. helpers is nil until they are delegated.
	later   []piece
	helpers *helpers
	// parent is the operation that a helper works for, or nil.
	parent *operation
	waiter waiter
}

var operations = sync.Pool{New: func() any { return &operation{} }}

// operation returns an operation for the handle. The caller must release it.
func (h *Handle) operation() *operation {
	o := operations.Get().(*operation)
	o.handle = h
	return o
}

// ReadAt fills p from off. len(p) and off must be multiples of 512 bytes. A read is linearizable per block, not as a
// whole.
func (h *Handle) ReadAt(ctx context.Context, p []byte, off int64) error {
	_, err := h.run(ctx, chunkwire.Read, p, off, int64(len(p)))
	return err
}

// WriteAt writes p at off. len(p) and off must be multiples of 512 bytes. When it returns nil, the data is on stable
// storage on a quorum of replicas. A write within one chunk is atomic.
func (h *Handle) WriteAt(ctx context.Context, p []byte, off int64) error {
	_, err := h.run(ctx, chunkwire.Write, p, off, int64(len(p)))
	return err
}

// Discard frees the whole blocks in the range, which then read as zeroes. Partial blocks at its ends keep their data.
func (h *Handle) Discard(ctx context.Context, off, length int64) error {
	_, err := h.run(ctx, chunkwire.Discard, nil, off, length)
	return err
}

// WriteZeroes makes the range read as zeroes, and frees its whole blocks.
func (h *Handle) WriteZeroes(ctx context.Context, off, length int64) error {
	_, err := h.run(ctx, chunkwire.WriteZeroes, nil, off, length)
	return err
}

// CompareAndWrite atomically writes write at off if the medium holds compare. Both must have the same length and lie
// within one chunk. It returns a *MiscompareError if the medium holds different data.
//
// On success, the caller must call received: with true once the initiator has the response, or with false if the
// response may have been lost. received does not block.
func (h *Handle) CompareAndWrite(ctx context.Context, compare, write []byte, off int64) (received func(bool), err error) {
	both := make([]byte, 0, len(compare)+len(write))
	both = append(append(both, compare...), write...)
	o := h.operation()
	defer o.release()
	if _, err = o.do(ctx, chunkwire.CompareAndWrite, both, off, int64(len(compare))); err != nil || len(both) == 0 {
		return func(bool) {}, err
	}
	e := o.pieces[0].exchange()
	return func(answered bool) {
		if answered {
			h.acknowledge(e)
		} else {
			h.Doubt() // the initiator may retry the command, which needs a new epoch
		}
	}, nil
}

// Allocation returns the allocated and unallocated runs of the range, in order. Adjacent runs in the same state are
// merged.
func (h *Handle) Allocation(ctx context.Context, off, length int64) ([]Run, error) {
	return h.run(ctx, chunkwire.Allocation, nil, off, length)
}

// run executes one operation.
func (h *Handle) run(ctx context.Context, op chunkwire.Op, data []byte, off, length int64) ([]Run, error) {
	o := h.operation()
	defer o.release()
	return o.do(ctx, op, data, off, length)
}

// do starts all pieces of an operation, then waits for each.
func (o *operation) do(ctx context.Context, op chunkwire.Op, data []byte, off, length int64) ([]Run, error) {
	h := o.handle
	if length == 0 {
		return nil, nil
	}
	if off%sectorSize != 0 || length%sectorSize != 0 {
		return nil, fmt.Errorf("%w: %d bytes at %d are not whole sectors", ErrOutOfRange, length, off)
	}
	o.wanted = h.wantedNow()
	o.wanted.mutation = mutates(op)
	o.startWaiting(!mutates(op), off, length)
	defer o.stopWaiting(ctx)
	if err := o.enter(ctx); err != nil {
		return nil, err
	}
	h.mu.Lock()
	placement := h.mu.placement
	h.mu.Unlock()
	o.volume = placement.Volume
	o.bytes = h.client.chargeFor(data)
	o.waited = 0
	defer h.client.free(o)
	if off < 0 || length < 0 || length > placement.Size-off {
		return nil, fmt.Errorf("%w: %d bytes at %d of %d", ErrOutOfRange, length, off, placement.Size)
	}
	if op == chunkwire.Discard {
		return nil, o.discard(ctx, placement, off, length)
	}
	var ok bool
	if o.extents, ok = placement.Split(o.extents[:0], off, length); !ok {
		return nil, fmt.Errorf("%w: %d bytes at %d are in no copyset", ErrOutOfRange, length, off)
	}
	if op == chunkwire.CompareAndWrite && len(o.extents) != 1 {
		return nil, fmt.Errorf("%w: a compare and write spans chunks", ErrOutOfRange)
	}
	return o.runPieces(ctx, op, data, off)
}

// piecesAtOnce limits the pieces of one operation in flight. A large discard has many.
const piecesAtOnce = 32

func (o *operation) runPieces(ctx context.Context, op chunkwire.Op, data []byte, off int64) ([]Run, error) {
	var runs []Run
	var firstErr error
	if cap(o.pieces) < min(len(o.extents), piecesAtOnce) {
		o.pieces = make([]piece, piecesAtOnce)
	}
	for at := 0; at < len(o.extents) && firstErr == nil; at += piecesAtOnce {
		if at > 0 {
			o.restartWaiting()
		}
		extents := o.extents[at:min(at+piecesAtOnce, len(o.extents))]
		pieces := o.pieces[:len(extents)]
		started := 0
		for i, e := range extents {
			var part []byte
			switch {
			case op == chunkwire.CompareAndWrite:
				part = data
			case data != nil:
				part, data = data[:e.Length], data[e.Length:]
			}
			if firstErr = o.begin(ctx, &pieces[i], op, e, part); firstErr != nil {
				break
			}
			started++
		}
		o.finishAll(ctx, pieces[:started])
		for i := range started {
			if firstErr == nil {
				firstErr = pieces[i].err
			}
			runs = appendRuns(runs, pieces[i].result.Runs, off, extents[i])
			off += int64(extents[i].Length)
		}
	}
	if firstErr == nil {
		o.handle.progress(o.tenancy)
	}
	return runs, firstErr
}

// begin sends one piece. If it first needs an epoch confirmation, a liveness check or a new copyset, finish sends it instead.
func (o *operation) begin(ctx context.Context, p *piece, op chunkwire.Op, e layout.Extent, part []byte) error {
	h := o.handle
	p.dst = nil
	p.buf = nil
	p.skip = 0
	p.sent = false
	p.done = false
	p.claim = nil
	p.request = chunkwire.Request{Op: op, Copyset: e.Copyset, Chunk: e.Chunk, Offset: e.Offset, Length: e.Length}
	switch op {
	case chunkwire.Read:
		p.dst, p.buf = part, part
		// Whole blocks are read, so that their checksums can be verified here.
		p.skip = e.Offset % layout.BlockSize
		end := (e.Offset + e.Length + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
		p.request.Offset -= p.skip
		p.request.Length = end - p.request.Offset
		if p.request.Length != e.Length {
			p.buf = make([]byte, p.request.Length)
		}
	case chunkwire.Write:
		skip := (layout.BlockSize - int(e.Offset%layout.BlockSize)) % layout.BlockSize
		p.crcs = layout.AppendCRCs(p.crcs[:0], part, skip)
		p.request.Data = part
		p.request.CRCs = p.crcs
	case chunkwire.CompareAndWrite:
		p.request.Data = part
	}
	if mutates(op) {
		if err := o.take(ctx, &p.request); err != nil {
			return err
		}
	}
	if err := o.send(ctx, p); err != nil && !errors.Is(err, errNotProven) && !errors.Is(err, errReplaced) {
		h.settlePiece(p)
		return err
	}
	return nil
}

// mutates reports whether the op of an operation needs sequence numbers.
func mutates(op chunkwire.Op) bool {
	return op != chunkwire.Read && op != chunkwire.Allocation && op != chunkwire.FindChunks
}

// stamp puts the handle's current fencing numbers into a request. An operation that was canceled before a call to Fence
// gets none, so Fence covers all its requests. It returns errNotProven if the operation has to go through prove first.
func (o *operation) stamp(ctx context.Context, p *piece, r *chunkwire.Request) error {
	h := o.handle
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.dead != nil:
		return h.mu.dead
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case h.replacedLocked(r):
		return errReplaced
	case !h.usableLocked() || o.tenancy < h.mu.first:
		return errNotProven
	}
	if r.Seq != 0 {
		c := h.claimLocked(r.Copyset)
		if c.epoch != h.mu.fence.Epoch || o.tenancy < c.since || h.late(o.wanted) {
			return errNotProven
		}
		if p.claim == nil {
			p.claim = c
			c.open++
		}
	}
	r.Initiator, r.Fence = h.mu.id, h.mu.fence
	h.stampAccessLocked(ctx, r)
	h.mu.pace.send()
	return nil
}

func (h *Handle) stampAccessLocked(ctx context.Context, r *chunkwire.Request) {
	r.AccessGeneration, r.LowWater = h.mu.access, h.lowWaterLocked(r.Copyset)
	if bound := layout.AccessGeneration(reservation.AccessOf(ctx)); bound != 0 && bound < r.AccessGeneration {
		r.AccessGeneration = bound
	}
}

// prepareRetry updates a request for a retry. A mutation stays in its epoch even if that has been superseded, because only
// there does its sequence number show whether it took effect. A read is resent in the next epoch. prepareRetry does not
// wait for a liveness check, but returns chunkclient.ErrNoTurn.
func (o *operation) prepareRetry(ctx context.Context, p *piece, r *chunkwire.Request) error {
	h := o.handle
	if r.Seq == 0 {
		return o.stamp(ctx, p, r)
	}
	if h.late(o.wanted) {
		return chunkclient.ErrNoTurn
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.dead != nil:
		return h.mu.dead
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case h.replacedLocked(r) && !p.attempt.Open():
		return errReplaced
	case h.replacedLocked(r): // only the old copy knows whether an earlier try took effect
		p.attempt.EndIfSealed()
		return nil
	case r.AccessGeneration.Era() != h.mu.access.Era():
		return nil // its initiator id may be forgotten, so a newer generation would let it bypass later epochs of the same host
	case r.Fence.Epoch == h.mu.fence.Epoch:
		r.Fence = h.mu.fence
	}
	h.stampAccessLocked(ctx, r)
	return nil
}

// settlePiece ends a piece of a mutation.
func (h *Handle) settlePiece(p *piece) {
	if p.request.Seq == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p.request.Op == chunkwire.CompareAndWrite && p.claim != nil && (p.sent || p.done) {
		h.mu.exchanges = append(h.mu.exchanges, p.exchange())
		if p.sent { // the initiator gets no response and may retry the command, which needs a new epoch
			h.mu.doubts++
		}
	} else {
		h.settleLocked(p.request.Copyset, p.request.Chunk.Volume, p.request.Seq)
	}
	if p.claim != nil {
		p.claim.settle(p, h.mu.fence)
	}
}

// progress records, for pace, that an operation completed in a tenancy.
func (h *Handle) progress(t tenancy) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t >= h.mu.first {
		h.mu.pace.done = true
	}
}

// finish waits for one piece and evaluates its response. It resends the piece where that is safe: under newer fencing
// numbers, in another tenancy after a new liveness check, to the volume's new copy, or after a fetch.
func (o *operation) finish(ctx context.Context, p *piece) (chunkwire.Result, error) {
	h := o.handle
	defer h.settlePiece(p)
	var fetched fetches
	for {
		if !p.sent {
			o.delegate(ctx)
			err := o.send(ctx, p)
			switch {
			case errors.Is(err, errNotProven):
				h.client.free(o)
				err = o.prove(ctx, p)
			case errors.Is(err, errReplaced) && !p.relocatable():
				return chunkwire.Result{Status: chunkwire.Sealed}, nil
			case errors.Is(err, errReplaced):
				err = o.relocate(ctx, p)
			}
			if err != nil {
				return chunkwire.Result{}, err
			}
			continue
		}
		resp, err := o.await(ctx, p)
		switch {
		case errors.Is(err, errNotProven), errors.Is(err, errReplaced):
		case err != nil:
			return resp, h.cause(err)
		case resp.Status == chunkwire.Unfilled:
			if err := o.fetch(ctx, p, resp.Cut, &fetched); err != nil {
				return resp, err
			}
		default:
			if repeat, err := h.judge(ctx, p, &resp); !repeat {
				return resp, h.certain(ctx, p, &resp, err)
			}
		}
		p.sent = false
	}
}

// cause returns the error that ended the handle, if any, instead of its consequence err.
func (h *Handle) cause(err error) error {
	if dead := h.Err(); dead != nil {
		return dead
	}
	return err
}

// judge converts a response into the piece's outcome, or reports that the piece has to be resent.
func (h *Handle) judge(ctx context.Context, p *piece, resp *chunkwire.Result) (again bool, err error) {
	switch resp.Status {
	case chunkwire.OK:
		p.done = true
		if p.request.Op == chunkwire.Read && len(p.buf) != len(p.dst) {
			copy(p.dst, p.buf[p.skip:])
		}
		return false, nil
	case chunkwire.StaleFence:
		return h.staleFence(ctx, p, resp.Fence)
	case chunkwire.StaleAccess:
		h.client.refused.note(h.volume, resp.AccessGeneration)
		return h.awaitAccess(ctx, resp.AccessGeneration)
	case chunkwire.Sealed:
		return true, nil
	case chunkwire.Miscompare:
		return false, &MiscompareError{Offset: int(resp.Offset)}
	case chunkwire.NoSpace:
		return false, ErrNoSpace
	case chunkwire.Checksum:
		return false, ErrMedium
	}
	return false, fmt.Errorf("volume: %w", chunkstatus.Error(p.request.Copyset, resp))
}

// staleFence handles a rejection for a stale fence. If the generation was raised within the same epoch after the request
// was stamped, the rejection covers all requests of the piece, because the copyset knows the outcomes of its epoch. A
// copyset with a newer epoch has forgotten the outcomes of ours, so an earlier request that got no response may have
// taken effect.
func (h *Handle) staleFence(ctx context.Context, p *piece, seen layout.Fence) (again bool, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.overtakeLocked(&p.request, seen.Epoch)
	switch {
	case h.mu.dead != nil:
		return false, h.mu.dead
	case seen.Epoch > p.request.Fence.Epoch && p.request.Seq != 0 && p.attempt.Open():
		return false, ErrStaleEpoch
	case p.request.Fence.Epoch == h.mu.fence.Epoch && seen.Epoch == h.mu.fence.Epoch && seen.Generation > h.mu.fence.Generation:
		return false, fmt.Errorf("volume: a copyset has seen fence %v, ours is %v: two users of one epoch", seen, h.mu.fence)
	}
	return ctx.Err() == nil, context.Cause(ctx)
}

// awaitAccess handles a rejection for a stale access generation. An operation whose context is bound to a generation
// fails, so that its caller checks it again. Any other operation waits until the caller has confirmed the initiator's
// access under the newer generation.
func (h *Handle) awaitAccess(ctx context.Context, seen layout.AccessGeneration) (again bool, err error) {
	if seen == layout.DeletedAccess {
		h.Revoke(ErrAccessRevoked)
		return false, ErrAccessRevoked
	}
	bound := reservation.AccessOf(ctx) != 0
	for {
		h.mu.Lock()
		access := h.mu.access
		changed := h.mu.accessChanged
		dead := h.mu.dead
		h.mu.Unlock()
		switch {
		case dead != nil:
			return false, dead
		case bound:
			return false, ErrAccessChanged
		case access >= seen:
			return true, nil
		}
		select {
		case <-changed:
		case <-h.lost:
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

// appendRuns appends the runs of one extent, which starts at byte off of the volume, and merges adjacent runs in the
// same state.
func appendRuns(dst []Run, runs []layout.Run, off int64, e layout.Extent) []Run {
	for _, r := range runs {
		at := off + int64(r.Offset) - int64(e.Offset)
		if n := len(dst); n > 0 && dst[n-1].Allocated == r.Allocated && dst[n-1].Offset+dst[n-1].Length == at {
			dst[n-1].Length += int64(r.Length)
			continue
		}
		dst = append(dst, Run{Offset: at, Length: int64(r.Length), Allocated: r.Allocated})
	}
	return dst
}

func (o *operation) release() {
	for i := range min(len(o.pieces), len(o.extents)) {
		o.pieces[i].dst, o.pieces[i].buf = nil, nil
		o.pieces[i].request.Data = nil
	}
	o.handle = nil
	operations.Put(o)
}
