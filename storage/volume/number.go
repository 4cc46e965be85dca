package volume

import (
	"context"
	"slices"
	"sync"
)

// numbers holds the handles that are waiting for an epoch number. The client requests one number at a time, so that
// thousands of simultaneous logins do not delay the Attach calls that operations are waiting for.
type numbers struct {
	mu struct {
		sync.Mutex
		waiting []*Handle
		// asking is set while a goroutine is requesting numbers.
		asking bool
	}
}

// Prepare requests a number in the background, from which the first operation can derive an epoch if the metaserver
// does not respond. It does not wait, and does not move the path. An operation that starts before the number arrives
// requests an epoch and waits for it.
func (h *Handle) Prepare() {
	n := &h.client.numbers
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.waiting = append(n.mu.waiting, h)
	if !n.mu.asking {
		n.mu.asking = true
		h.client.background.Go(h.client.askNumbers)
	}
}

// replaceForgottenNumber calls Prepare if a metadata restore has left the handle without a number.
func (h *Handle) replaceForgottenNumber() {
	h.mu.Lock()
	lacks := h.forgottenLocked() && h.mu.fence.Epoch != 0 && h.mu.spare.Epoch == 0
	h.mu.Unlock()
	if lacks {
		h.Prepare()
	}
}

// askNumbers requests numbers until no handle is waiting or the client is closed.
func (c *Client) askNumbers() {
	for h := c.nextWaiting(nil); h != nil; {
		var again *Handle
		if !h.number() {
			again = h
		}
		h = c.nextWaiting(again)
	}
}

// nextWaiting returns the handle that has waited longest. again, if not nil, got no response and is requeued. If the
// result is nil, the calling goroutine must exit.
func (c *Client) nextWaiting(again *Handle) *Handle {
	n := &c.numbers
	n.mu.Lock()
	defer n.mu.Unlock()
	if again != nil { // the outage may be long, so drop handles that have ended
		n.mu.waiting = append(slices.DeleteFunc(n.mu.waiting, func(h *Handle) bool { return h.Err() != nil }), again)
	}
	if len(n.mu.waiting) == 0 || c.outage.open.Err() != nil {
		n.mu.waiting = nil
		n.mu.asking = false
		return nil
	}
	h := n.mu.waiting[0]
	n.mu.waiting[0] = nil
	n.mu.waiting = n.mu.waiting[1:]
	return h
}

// number requests the handle's number, unless it has an epoch or an operation is requesting one. It returns false if
// there was no response, or one that may predate a metadata restore.
func (h *Handle) number() bool {
	select {
	case h.asking <- struct{}{}:
		defer func() { <-h.asking }()
	default:
		return true
	}
	h.mu.Lock()
	needs := h.mu.dead == nil && h.planAttachLocked().own == 0
	era := h.mu.access.Era()
	h.mu.Unlock()
	if !needs {
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), optionalTimeout)
	defer cancel()
	a, err := h.client.attacher.Number(ctx, h.volume, h.initiator)
	if err != nil {
		return ctx.Err() == nil // a refusal counts as a response
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case era != h.mu.access.Era():
		return false
	case h.mu.fence.Epoch == 0:
		h.mu.id, h.mu.fence.Epoch, h.mu.idEra = a.Initiator, a.Epoch, era
	default: // requests under the old id may still have to be fenced
		h.mu.spare = a
	}
	return true
}
