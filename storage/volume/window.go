package volume

import (
	"context"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// windowSize is the maximum span of unsettled sequence numbers in a copyset, and thus the most outcomes that a copyset
// keeps for a handle. It must be a multiple of 64.
const windowSize = 4096

// window allocates the sequence numbers of mutations in one copyset. next is the next number, and low, the low-water
// mark, is the lowest unsettled one. settled is a bitmap of the settled numbers in between. Each copyset has its own
// window, so that an unresponsive one does not delay the others.
type window struct {
	next    layout.Seq
	low     layout.Seq
	settled [windowSize / 64]uint64
}

func (w *window) full() bool { return w.next-w.low >= windowSize }

// take gives a mutation of o a sequence number. It waits while the copyset's window is full. A request for an old copy gets
// none, because it is never sent.
func (o *operation) take(ctx context.Context, r *chunkwire.Request) error {
	h := o.handle
	h.mu.Lock()
	defer h.mu.Unlock()
	w := &h.claimLocked(r.Copyset).window
	if w.full() {
		h.releaseLocked(r.Copyset)
	}
	if w.full() && ctx.Done() != nil {
		stop := context.AfterFunc(ctx, func() {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.mu.room.Broadcast()
		})
		defer stop()
	}
	for w.full() && !h.replacedLocked(r) {
		if h.mu.dead != nil {
			return h.mu.dead
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		h.client.free(o)
		h.mu.room.Wait()
	}
	if !h.replacedLocked(r) {
		r.Seq = w.next
		w.next++
	}
	return nil
}

// settleLocked records that seq will never be sent to the copyset again.
func (h *Handle) settleLocked(id layout.CopysetID, copyID layout.VolumeID, seq layout.Seq) {
	c := h.claimLocked(id)
	if c.copyID != copyID {
		return
	}
	w := &c.window
	full := w.full()
	w.settled[seq%windowSize/64] |= 1 << (seq % 64)
	for w.low < w.next && w.settled[w.low%windowSize/64]&(1<<(w.low%64)) != 0 {
		w.settled[w.low%windowSize/64] &^= 1 << (w.low % 64)
		w.low++
	}
	if full && !w.full() {
		h.mu.room.Broadcast()
	}
}

// lowWaterLocked returns the lowest unsettled number of a copyset.
func (h *Handle) lowWaterLocked(id layout.CopysetID) layout.Seq {
	if c := h.mu.claims[id]; c != nil {
		return c.window.low
	}
	return 1
}
