package volume

import (
	"context"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/chunkclient"
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A successful compare and write keeps its sequence number unsettled until the initiator has the response, and its
// copyset remembers the outcome for as long. If the response is lost with the path, the initiator may resend the
// command, which then finds its own data on the medium. The copyset returns OK for it if nothing else has changed the
// sectors, and only under a later epoch: under the same epoch the command may come from a second user.
//
// Each response is acknowledged individually and immediately, under the path's epoch at that time. Until the copyset
// learns of it, a second user on the host that sends the same command over another path can be mistaken for the first.

// exchange is a compare and write whose response the initiator may not have received.
type exchange struct {
	initiator layout.InitiatorID
	epoch     layout.Epoch
	seq       layout.Seq
	copyset   layout.CopysetID
	copyID    layout.VolumeID
}

// acknowledge notifies the copyset of e that the initiator has the response. It does not wait.
func (h *Handle) acknowledge(e exchange) {
	h.mu.Lock()
	if at := slices.Index(h.mu.exchanges, e); at >= 0 { // otherwise its number is already settled
		h.mu.exchanges = slices.Delete(h.mu.exchanges, at, at+1)
		h.settleLocked(e.copyset, e.copyID, e.seq)
	}
	h.mu.receipts = append(h.mu.receipts, e)
	h.mu.Unlock()
	h.sendReceipt(e)
}

// sendReceipt sends the acknowledgement of e in the background, and then removes it from the handle's receipts.
func (h *Handle) sendReceipt(e exchange) {
	h.mu.Lock()
	r := chunkwire.Request{
		Op: chunkwire.Raise, Copyset: e.copyset, Chunk: layout.ChunkID{Volume: e.copyID}, Initiator: e.initiator,
		Fence: layout.Fence{Epoch: e.epoch}, AccessGeneration: h.mu.access, Seq: e.seq,
	}
	h.mu.Unlock()
	h.client.background.Go(func() {
		var a chunkclient.Attempt
		h.client.doer.Begin(&a, &r, nil)
		_, _ = a.End(context.Background(), h.lost, h.checkCopy) // retries until the copyset responds, or no longer matters
		h.mu.Lock()
		defer h.mu.Unlock()
		if at := slices.Index(h.mu.receipts, e); at >= 0 {
			h.mu.receipts = slices.Delete(h.mu.receipts, at, at+1)
		}
	})
}

// releaseLocked settles the sequence numbers of all retained compare and writes in a copyset, or in all copysets if id
// is 0.
func (h *Handle) releaseLocked(id layout.CopysetID) {
	h.mu.exchanges = slices.DeleteFunc(h.mu.exchanges, func(e exchange) bool {
		if id != 0 && e.copyset != id {
			return false
		}
		h.settleLocked(e.copyset, e.copyID, e.seq)
		return true
	})
}
