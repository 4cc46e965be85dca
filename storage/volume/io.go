package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Run is a run of bytes of the volume that is allocated or not.
type Run struct {
	Offset, Length int64
	Allocated      bool
}

// piece is one extent of an operation on its way.
type piece struct {
	attempt chunkclient.Attempt
	request chunkwire.Request
	// sent: a request is on its way. It is false before the first, and when the last one was refused and has to be sent anew.
	sent bool
	// done: the answer was OK.
	done bool
	// claim is that of its copyset. It is nil before the first request, and for reads.
	claim *claim
	crcs  []uint32
	// buf is a widened read. cut is the number of bytes in it before the range that was asked for.
	cut uint32
	buf []byte
	dst []byte
}

// exchange is a compare and write as its copyset remembers it.
func (p *piece) exchange() exchange {
	r := &p.request
	return exchange{r.Initiator, r.Fence.Epoch, r.Seq, r.Copyset}
}

// operation is one call of a Handle's method. It proves that the initiator wants it, sends its pieces, and repeats them
// where that is right. It is reused.
type operation struct {
	handle *Handle
	// tenancy is the last one that the operation was proven for. wanted is when the initiator last showed that it wants
	// the operation.
	tenancy tenancy
	wanted  wanted
	charge  int64 // bytes that it has of Client.bytes
	extents []layout.Extent
	pieces  []piece
}

var operations = sync.Pool{New: func() any { return &operation{} }}

// operation returns an operation of the handle, to be released.
func (h *Handle) operation() *operation {
	o := operations.Get().(*operation)
	o.handle = h
	return o
}

// ReadAt fills p from off. len(p) and off are multiples of 512 bytes. A read is linearizable for each block, not for
// all together.
func (h *Handle) ReadAt(ctx context.Context, p []byte, off int64) error {
	_, err := h.run(ctx, chunkwire.Read, p, off, int64(len(p)))
	return err
}

// WriteAt writes p at off, multiples of 512 bytes. When it returns nil the data is on stable storage at a quorum of
// replicas; a write within one chunk is never partly there.
func (h *Handle) WriteAt(ctx context.Context, p []byte, off int64) error {
	_, err := h.run(ctx, chunkwire.Write, p, off, int64(len(p)))
	return err
}

// Discard gives the whole blocks of the range back; they read as zeroes. Partial blocks at its ends keep their data.
func (h *Handle) Discard(ctx context.Context, off, length int64) error {
	_, err := h.run(ctx, chunkwire.Discard, nil, off, length)
	return err
}

// WriteZeroes makes the range read as zeroes and gives its whole blocks back.
func (h *Handle) WriteZeroes(ctx context.Context, off, length int64) error {
	_, err := h.run(ctx, chunkwire.WriteZeroes, nil, off, length)
	return err
}

// CompareAndWrite writes write at off if the medium holds compare, atomically. Both have one length, and lie in one
// chunk. A *MiscompareError says that the medium holds other data. Without an error, received is to be called with true
// when the initiator has the answer, and with false when the answer may be lost. received does not wait.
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
			h.Doubt() // the initiator may repeat the command, which takes another epoch
		}
	}, nil
}

// Allocation returns the runs of the range in order, allocated or not; neighbours differ.
func (h *Handle) Allocation(ctx context.Context, off, length int64) ([]Run, error) {
	return h.run(ctx, chunkwire.Allocation, nil, off, length)
}

// run does one operation.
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
	if err := o.enter(ctx); err != nil {
		return nil, err
	}
	charge := min(int64(len(data)), h.client.most)
	if err := h.client.take(ctx, h, charge); err != nil {
		return nil, err
	}
	o.charge = charge
	defer h.client.free(o)
	h.mu.Lock()
	placement := h.mu.placement
	h.mu.Unlock()
	var ok bool
	if o.extents, ok = placement.Split(o.extents[:0], off, length); !ok {
		return nil, fmt.Errorf("%w: %d bytes at %d of %d", ErrOutOfRange, length, off, placement.Size)
	}
	if op == chunkwire.CompareAndWrite && len(o.extents) != 1 {
		return nil, fmt.Errorf("%w: a compare and write goes across chunks", ErrOutOfRange)
	}
	runs, err := o.runPieces(ctx, op, data, off)
	if err == nil {
		h.progress(o.tenancy)
	}
	return runs, err
}

// piecesAtOnce bounds how many pieces of one operation are on their way; a large discard has many.
const piecesAtOnce = 32

// take waits until an operation of a handle may put more bytes on their way.
func (c *Client) take(ctx context.Context, h *Handle, bytes int64) error {
	if ctx.Err() == nil && c.bytes.TryAcquire(bytes) {
		return nil
	}
	began := time.Now()
	err := c.bytes.Acquire(ctx, bytes)
	if c.Held != nil {
		h.mu.Lock()
		id := h.mu.placement.Volume
		h.mu.Unlock()
		c.Held(id, time.Since(began))
	}
	if err != nil {
		return context.Cause(ctx)
	}
	return nil
}

// free gives back the operation's share of the bytes on their way. An operation that waits for a leader, its initiator
// or a number keeps no share. Otherwise the operations of one copyset without a quorum would hold up all volumes.
func (c *Client) free(o *operation) {
	if o.charge > 0 {
		c.bytes.Release(o.charge)
		o.charge = 0
	}
}

func (o *operation) runPieces(ctx context.Context, op chunkwire.Op, data []byte, off int64) ([]Run, error) {
	var runs []Run
	var firstErr error
	if cap(o.pieces) < min(len(o.extents), piecesAtOnce) {
		o.pieces = make([]piece, piecesAtOnce)
	}
	for at := 0; at < len(o.extents) && firstErr == nil; at += piecesAtOnce {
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
		for i := range pieces[:started] {
			resp, err := o.finish(ctx, &pieces[i])
			if err != nil && firstErr == nil {
				firstErr = err
			}
			runs = appendRuns(runs, resp.Runs, off, extents[i])
			off += int64(extents[i].Length)
		}
	}
	return runs, firstErr
}

// begin sends one piece, unless something has to be proven first; then finish does.
func (o *operation) begin(ctx context.Context, p *piece, op chunkwire.Op, e layout.Extent, part []byte) error {
	h := o.handle
	p.dst, p.buf, p.cut, p.sent, p.done, p.claim = nil, nil, 0, false, false, nil
	p.request = chunkwire.Request{Op: op, Copyset: e.Copyset, Chunk: e.Chunk, Offset: e.Offset, Length: e.Length}
	switch op {
	case chunkwire.Read:
		p.dst, p.buf = part, part
		// Whole blocks are read, so that their checksums can be verified here.
		p.cut = e.Offset % layout.BlockSize
		end := (e.Offset + e.Length + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
		p.request.Offset -= p.cut
		p.request.Length = end - p.request.Offset
		if p.request.Length != e.Length {
			p.buf = make([]byte, p.request.Length)
		}
	case chunkwire.Write:
		skip := (layout.BlockSize - int(e.Offset%layout.BlockSize)) % layout.BlockSize
		p.crcs = layout.AppendCRCs(p.crcs[:0], part, skip)
		p.request.Data, p.request.CRCs = part, p.crcs
	case chunkwire.CompareAndWrite:
		p.request.Data = part
	}
	if op != chunkwire.Read && op != chunkwire.Allocation {
		seq, err := o.take(ctx, e.Copyset)
		if err != nil {
			return err
		}
		p.request.Seq = seq
	}
	if err := o.send(ctx, p); err != nil && !errors.Is(err, errNotProven) {
		h.settlePiece(p)
		return err
	}
	return nil
}

// send sends a piece of which no request is on its way.
func (o *operation) send(ctx context.Context, p *piece) error {
	h := o.handle
	if err := o.stamp(ctx, p, &p.request); err != nil {
		return err
	}
	p.sent = true
	h.client.doer.Begin(&p.attempt, &p.request, p.buf)
	return nil
}

// stamp puts the handle's present fencing numbers into a request. An operation that was cancelled before Fence was
// called gets none, so Fence reaches all of its requests. An operation that has to be proven gets errNotProven.
func (o *operation) stamp(ctx context.Context, p *piece, r *chunkwire.Request) error {
	h := o.handle
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.dead != nil:
		return h.mu.dead
	case ctx.Err() != nil:
		return context.Cause(ctx)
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

// repeat prepares a request that has to be sent again. A mutation stays in its epoch, also when that is over: only
// there its number tells whether it was done. A read is sent anew in the next epoch.
func (o *operation) repeat(ctx context.Context, p *piece, r *chunkwire.Request) error {
	h := o.handle
	if r.Seq == 0 {
		return o.stamp(ctx, p, r)
	}
	for h.late(o.wanted) {
		if err := o.show(ctx); err != nil {
			return err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.dead != nil:
		return h.mu.dead
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case r.AccessGeneration.Era() != h.mu.access.Era():
		return nil // its initiator id may be forgotten, so a newer generation would let it pass later epochs of the same host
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
		if p.sent { // no answer will reach the initiator: it may repeat the command, which takes another epoch
			h.mu.doubts++
		}
	} else {
		h.settleLocked(p.request.Copyset, p.request.Seq)
	}
	if p.claim != nil {
		p.claim.settle(p, h.mu.fence)
	}
}

// progress notes that an operation was done in a tenancy, for pace.
func (h *Handle) progress(t tenancy) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t >= h.mu.first {
		h.mu.pace.done = true
	}
}

// finish waits for one piece and judges its answer. It sends the piece again where that is right: under newer fencing
// numbers, or in another tenancy, after the operation was proven in it.
func (o *operation) finish(ctx context.Context, p *piece) (chunkwire.Result, error) {
	h := o.handle
	defer h.settlePiece(p)
	again := func(r *chunkwire.Request) error {
		h.client.free(o)
		return o.repeat(ctx, p, r)
	}
	for {
		if !p.sent {
			err := o.send(ctx, p)
			if errors.Is(err, errNotProven) {
				h.client.free(o)
				err = o.prove(ctx, p)
			}
			if err != nil {
				return chunkwire.Result{}, err
			}
			continue
		}
		resp, err := p.attempt.End(ctx, h.lost, again)
		switch {
		case errors.Is(err, errNotProven):
		case err != nil:
			return resp, h.cause(err)
		default:
			if repeat, err := h.judge(ctx, p, &resp); !repeat {
				return resp, h.certain(ctx, p, &resp, err)
			}
		}
		p.sent = false
	}
}

// cause returns the error that ended the handle, if it has ended, in place of err, which followed from it.
func (h *Handle) cause(err error) error {
	if dead := h.Err(); dead != nil {
		return dead
	}
	return err
}

// judge turns an answer into the piece's outcome, or says that the piece has to be sent again.
func (h *Handle) judge(ctx context.Context, p *piece, resp *chunkwire.Result) (again bool, err error) {
	switch resp.Status {
	case chunkwire.OK:
		p.done = true
		if p.request.Op == chunkwire.Read && len(p.buf) != len(p.dst) {
			copy(p.dst, p.buf[p.cut:])
		}
		return false, nil
	case chunkwire.StaleFence:
		return h.outrun(ctx, p, resp.Fence)
	case chunkwire.StaleAccess:
		h.client.refused.note(p.request.Chunk.Volume, resp.AccessGeneration)
		return h.awaitAccess(ctx, resp.AccessGeneration)
	case chunkwire.Miscompare:
		return false, &MiscompareError{Offset: int(resp.Offset)}
	case chunkwire.NoSpace:
		return false, ErrNoSpace
	case chunkwire.Checksum:
		return false, ErrMedium
	}
	return false, fmt.Errorf("volume: copyset %d refused (status %d): %s", p.request.Copyset, resp.Status, resp.Message)
}

// outrun handles a refusal for a stale fence. A newer generation of the same epoch was raised after the request had
// been stamped. The refusal then holds for all requests of the piece, because the copyset knows the outcomes of its
// epoch. A copyset with a newer epoch has forgotten the outcomes of ours. So a piece that was sent before and got no
// answer may have been done.
func (h *Handle) outrun(ctx context.Context, p *piece, seen layout.Fence) (again bool, err error) {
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

// awaitAccess handles a refusal for an older access generation. An operation that its context binds to a generation
// ends, to be judged again. Any other operation waits until the caller has judged the initiator's rights under the
// newer one.
func (h *Handle) awaitAccess(ctx context.Context, seen layout.AccessGeneration) (again bool, err error) {
	if seen == layout.DeletedAccess {
		h.Revoke(ErrAccessRevoked)
		return false, ErrAccessRevoked
	}
	bound := reservation.AccessOf(ctx) != 0
	for {
		h.mu.Lock()
		access, changed, dead := h.mu.access, h.mu.accessChanged, h.mu.dead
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

// appendRuns appends the runs of one extent, which starts at byte off of the volume, joining equal neighbours.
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
	for i := range o.pieces {
		o.pieces[i].dst, o.pieces[i].buf = nil, nil
		o.pieces[i].request.Data = nil
	}
	o.handle = nil
	operations.Put(o)
}
