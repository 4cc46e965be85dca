package volume

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// claim is a handle's state for one copyset. The handle's mutex guards all fields except asking.
type claim struct {
	copyset layout.CopysetID
	copyID  layout.VolumeID
	asking  chan struct{} // held while asking the copyset to confirm an epoch

	// epoch is the last epoch that the copyset has confirmed, and since is the first tenancy that began after that.
	epoch layout.Epoch
	since tenancy

	window window

	// open counts the pieces with requests in flight. left is the highest fence of a request whose piece ended without
	// a response, or zero.
	open int
	left layout.Fence

	// fences are the calls to Fence that are waiting for the copyset to reject older requests. fencing is set while a
	// goroutine is getting that confirmed.
	fences  []*fence
	fencing bool
}

// fence is one call to Fence.
type fence struct {
	at   layout.Fence // requests below it must be rejected
	left atomic.Int32 // copysets that have not confirmed it, plus one for the call itself
	done func()
}

func (f *fence) release() {
	if f.left.Add(-1) == 0 && f.done != nil {
		f.done()
	}
}

func (h *Handle) claimLocked(id layout.CopysetID) *claim {
	c := h.mu.claims[id]
	if c == nil {
		c = h.newClaimLocked(id, 1)
	}
	return c
}

// newClaimLocked adds a claim for the current copy of the volume. next is its first sequence number.
func (h *Handle) newClaimLocked(id layout.CopysetID, next layout.Seq) *claim {
	c := &claim{copyset: id, copyID: h.mu.placement.CopyID(), asking: make(chan struct{}, 1), window: window{next: next, low: next}}
	h.mu.claims[id] = c
	return c
}

// settle ends a piece in the copyset. now is the handle's fence, which no request of the piece exceeds. The fence in
// p.request is not used, because a retry may have had a newer one.
func (c *claim) settle(p *piece, now layout.Fence) {
	c.open--
	if p.sent {
		c.left = now
	}
}

// prove prepares a piece for sending: first its copyset confirms the epoch, then a liveness check shows that the
// initiator still wants the operation.
func (o *operation) prove(ctx context.Context, p *piece) error {
	if p.request.Seq != 0 {
		if err := o.confirm(ctx, p.request.Copyset, p.request.Chunk.Volume); err != nil {
			return err
		}
	}
	return o.enter(ctx)
}

// confirm makes a copyset confirm the current epoch, unless it already has or the copy has been replaced.
func (o *operation) confirm(ctx context.Context, id layout.CopysetID, copyID layout.VolumeID) error {
	h := o.handle
	known := func() (*claim, bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		c := h.claimLocked(id)
		return c, c.copyID != copyID || h.usableLocked() && c.epoch == h.mu.fence.Epoch
	}
	c, ok := known()
	if ok {
		return nil
	}
	select {
	case c.asking <- struct{}{}:
		defer func() { <-c.asking }()
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-h.lost:
		return h.Err()
	}
	if _, ok = known(); ok {
		return nil
	}
	p := &piece{request: c.raise()}
	if _, err := o.finish(ctx, p); err != nil || !p.done {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.beginLocked()
	c.epoch = p.request.Fence.Epoch
	c.since = h.mu.tenancy
	return nil
}

// raise returns a request that only raises the copyset's fence. Its fence is not filled in yet.
func (c *claim) raise() chunkwire.Request {
	return chunkwire.Request{Op: chunkwire.Raise, Copyset: c.copyset, Chunk: layout.ChunkID{Volume: c.copyID}}
}

// certain returns err, the outcome of a piece, once that outcome is final. After a rejection that the copyset does not
// remember, an earlier request of the piece may still be in flight, and could take effect after the failure was
// reported to the initiator. certain fences it off first.
func (h *Handle) certain(ctx context.Context, p *piece, resp *chunkwire.Result, err error) error {
	remembered := resp.Status == chunkwire.OK || resp.Status == chunkwire.Miscompare || resp.Status == chunkwire.StaleFence ||
		resp.Status == chunkwire.StaleAccess
	if p.claim == nil || remembered || !p.attempt.Open() {
		p.sent = false
		return err
	}
	done := make(chan struct{})
	h.mu.Lock()
	f := h.fenceLocked(func() { close(done) }, p.claim)
	h.mu.Unlock()
	f.release()
	select {
	case <-done:
		p.sent = false
		return err
	case <-h.lost:
		return h.Err()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Fence raises the handle's generation, and returns without waiting. If done is not nil, it is called once, on any
// goroutine, when no operation whose context was done before the call can take effect any more, whichever initiator
// writes next. That needs a response from every copyset with a request in flight, so a copyset without a quorum delays
// done.
func (h *Handle) Fence(done func()) {
	h.mu.Lock()
	var owing []*claim
	for _, c := range h.mu.claims {
		if c.open > 0 || c.left != (layout.Fence{}) {
			owing = append(owing, c)
		}
	}
	f := h.fenceLocked(done, owing...)
	h.mu.Unlock()
	f.release()
}

// fenceLocked raises the generation and makes the claims' copysets confirm it. The caller must release the result after
// unlocking the mutex.
func (h *Handle) fenceLocked(done func(), claims ...*claim) *fence {
	h.mu.fence.Generation++
	f := &fence{at: h.mu.fence, done: done}
	f.left.Store(int32(len(claims)) + 1)
	for _, c := range claims {
		c.fences = append(c.fences, f)
		if !c.fencing {
			c.fencing = true
			h.client.background.Go(func() { h.confirmFences(c) })
		}
	}
	return f
}

// fenceRetryPause is the backoff after a response that does not confirm a fence.
const fenceRetryPause = time.Second

// confirmFences makes a copyset confirm the handle's fence, until no call to Fence is waiting for it or the client is
// closed.
func (h *Handle) confirmFences(c *claim) {
	var at layout.Fence
	stamp := func(r *chunkwire.Request) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		r.Initiator = h.mu.id
		r.Fence = h.mu.fence
		r.AccessGeneration = h.mu.access
		at = r.Fence
		return h.checkCopyLocked(r)
	}
	for h.owed(c) {
		r := c.raise()
		var resp chunkwire.Result
		err := stamp(&r)
		if err == nil {
			var a chunkclient.Attempt
			h.client.doer.Begin(&a, &r, nil)
			resp, err = a.End(context.Background(), nil, stamp)
		}
		switch {
		case errors.Is(err, chunkclient.ErrClosed):
			return
		case errors.Is(err, errReplaced):
			h.confirmed(c, at) // the old copy rejects all requests
		case err == nil && (resp.Status == chunkwire.OK || resp.Status == chunkwire.StaleFence || resp.Status == chunkwire.StaleAccess):
			h.confirmed(c, at) // each of these statuses means that the copyset rejects older requests
		default:
			time.Sleep(fenceRetryPause)
		}
	}
}

// owed reports whether a call to Fence is waiting for the copyset. If not, the calling goroutine must exit.
func (h *Handle) owed(c *claim) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.fencing = len(c.fences) > 0
	return c.fencing
}

// confirmed records that the copyset rejects all requests below at.
func (h *Handle) confirmed(c *claim, at layout.Fence) {
	h.mu.Lock()
	if c.left.Compare(at) < 0 {
		c.left = layout.Fence{}
	}
	var done []*fence
	for len(c.fences) > 0 && c.fences[0].at.Compare(at) <= 0 {
		done = append(done, c.fences[0])
		c.fences = c.fences[1:]
	}
	h.mu.Unlock()
	for _, f := range done {
		f.release()
	}
}

// Wait closes the client and waits for its goroutines. Close the Doer first.
func (c *Client) Wait() {
	c.outage.close()
	c.background.Wait()
}
