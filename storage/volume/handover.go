package volume

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A process can pass its handles to a successor, which continues in their epochs:
//
//	Handle.Freeze ──► HandleState ──► Client.Restore ──► Handle.Resume
//	   └── Thaw, if there is no successor after all
//
// A frozen handle stamps no request, so its state covers everything that was ever sent in its epoch. Each state may be
// resumed only once, and not at all after Thaw: no two users may have the same epoch.

// HandleState is the state of a frozen Handle.
type HandleState struct {
	Initiator layout.InitiatorID
	// Fence is the highest fence of any request. Its epoch is 0 if the handle has neither an epoch nor a number.
	Fence layout.Fence
	// Seen is the highest epoch that the handle knows of.
	Seen   layout.Epoch
	Access layout.AccessGeneration
	// Current is set if operations may continue in the epoch of Fence. Otherwise it only provides the number for the
	// next one. Doubted is set if the epoch needs confirmation first (Handle.Doubt).
	Current, Doubted bool
	Copysets         []CopysetState
	// Receipts are the acknowledgements of compare and writes to which the copysets have not responded.
	Receipts []Receipt
}

// CopysetState is the state of a Handle for one copyset.
type CopysetState struct {
	Copyset layout.CopysetID
	// Confirmed is the last epoch that the copyset has confirmed.
	Confirmed layout.Epoch
	// Next is the next sequence number, at least 1.
	Next layout.Seq
	// Unfenced is set if a request without a response may still take effect.
	Unfenced bool
}

// Receipt identifies a compare and write whose response the initiator has received.
type Receipt struct {
	Copyset   layout.CopysetID
	Initiator layout.InitiatorID
	Epoch     layout.Epoch
	Seq       layout.Seq
}

// Freeze returns the handle's state. Until Thaw, the handle stamps no request and all its other methods block. A
// successor treats the unfinished operations as canceled.
func (h *Handle) Freeze() HandleState {
	h.mu.Lock()
	s := HandleState{
		Initiator: h.mu.id, Fence: h.mu.fence, Seen: h.mu.seen, Access: h.mu.access,
		Current: h.mu.tenancy != 0 && !h.mu.overtaken, Doubted: h.mu.sure != h.mu.doubts,
	}
	if h.forgottenLocked() {
		s.Initiator, s.Fence, s.Current = h.mu.spare.Initiator, layout.Fence{Epoch: h.mu.spare.Epoch}, false
		s.Seen = max(s.Seen, s.Fence.Epoch) // the successor may fence under this number, so it has to derive a later epoch
	}
	for _, c := range h.mu.claims {
		s.Copysets = append(s.Copysets, CopysetState{c.copyset, c.epoch, c.window.next, c.open > 0 || c.left != (layout.Fence{})})
		if c.window.low != c.window.next {
			s.Current = false // it may be a compare and write, whose retry a copyset recognizes only in a later epoch
		}
	}
	slices.SortFunc(s.Copysets, func(a, b CopysetState) int { return cmp.Compare(a.Copyset, b.Copyset) })
	for _, e := range h.mu.receipts {
		if e.copyID == h.mu.placement.CopyID() {
			s.Receipts = append(s.Receipts, Receipt{e.copyset, e.initiator, e.epoch, e.seq})
		}
	}
	return s
}

// Thaw ends a Freeze, which counts as a hang.
func (h *Handle) Thaw() {
	h.client.CountHang()
	h.mu.Unlock()
}

// Restore is like Open for the successor of a frozen handle. Every operation needs a new liveness check. Nothing is
// sent, so the state remains valid for another successor until Resume or the first operation.
func (c *Client) Restore(placement *layout.Map, initiator string, s *HandleState, newProof func() Proof) *Handle {
	h := c.Open(placement, initiator, s.Access, newProof)
	h.mu.id = s.Initiator
	h.mu.fence = s.Fence
	h.mu.seen = s.Seen
	if s.Current {
		h.beginLocked()
		h.mu.first, h.mu.hangs = h.mu.tenancy, c.hangs.count()
	}
	if s.Doubted {
		h.mu.doubts++
	}
	for _, k := range s.Copysets {
		claim := h.claimLocked(k.Copyset)
		claim.epoch = k.Confirmed
		claim.window.next = k.Next
		claim.window.low = k.Next
		if k.Unfenced {
			claim.left = s.Fence
		}
	}
	for _, r := range s.Receipts {
		h.mu.receipts = append(h.mu.receipts, exchange{r.Initiator, r.Epoch, r.Seq, r.Copyset, placement.CopyID()})
	}
	return h
}

// Resume continues the background work of a restored handle: it fences the requests that the predecessor left in
// flight, repeats its acknowledgements, and requests a number if it has none. Call it before the first operation.
func (h *Handle) Resume() {
	h.mu.Lock()
	receipts := slices.Clone(h.mu.receipts)
	numbered := h.mu.fence.Epoch != 0
	h.mu.Unlock()
	if numbered {
		h.Fence(nil)
	} else {
		h.Prepare()
	}
	for _, e := range receipts {
		h.sendReceipt(e)
	}
}

// ClientState is what a Client has yet to tell the metaserver.
type ClientState struct {
	// Outage is set if the metaserver does not respond, so that operations do not wait for it.
	Outage bool
	// Owed are the calls to Attacher.Attach that got no response.
	Owed []OwedAttach
	// Refused is as for Client.Refused.
	Refused map[layout.VolumeID]layout.AccessGeneration
}

// OwedAttach holds the arguments of a call to Attacher.Attach.
type OwedAttach struct {
	Volume    layout.VolumeID
	Initiator string
	Had, Seen layout.Epoch
}

// State returns the state for a successor.
func (c *Client) State() ClientState {
	s := ClientState{Outage: c.outage.lasts.Load()}
	c.outage.mu.Lock()
	for _, q := range c.outage.mu.owed {
		s.Owed = append(s.Owed, OwedAttach{q.volume, q.initiator, q.had, q.seen})
	}
	c.outage.mu.Unlock()
	c.refused.mu.Lock()
	defer c.refused.mu.Unlock()
	s.Refused = maps.Clone(c.refused.seen)
	return s
}

// Resume continues with the state of a predecessor. The time in between counts as a hang.
func (c *Client) Resume(s ClientState) {
	c.CountHang()
	c.outage.lasts.Store(s.Outage)
	for _, q := range s.Owed {
		c.owe(attachCall{path{q.Volume, q.Initiator}, q.Had, q.Seen})
	}
	for id, seen := range s.Refused {
		c.refused.note(id, seen)
	}
}
