package cluster

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// receipt is a gateway's message to a copyset that an initiator has the answer to a compare and write. Epoch and sequence
// number name that command.
type receipt struct {
	initiator layout.InitiatorID
	copyset   layout.CopysetID
	epoch     layout.Epoch
	seq       layout.Seq
}

// delivery is the moment at which a receipt was first sent, and the moment at which it came to the copyset; 0: never.
type delivery struct {
	receipt
	// chunk is the index of the copyset's chunk in the copy that the receipt is for.
	chunk         int
	sent, arrived uint64
	taken         bool
}

// sentLocked notes that a gateway sends r.
func (cl *Cluster) sentLocked(r *chunkwire.Request) {
	k := receipt{r.Initiator, r.Copyset, r.Fence.Epoch, r.Seq}
	if r.Op != chunkwire.Raise || r.Seq == 0 || cl.receipts[k] != nil {
		return
	}
	chunk := slices.Index(copysetsOf(cl.copyOfLocked(r.Chunk.Volume)), r.Copyset)
	cl.receipts[k] = &delivery{receipt: k, chunk: chunk, sent: cl.MomentLocked()}
	cl.deliveries = append(cl.deliveries, cl.receipts[k])
}

// arrivedLocked notes that a receipt has come to its copyset.
func (cl *Cluster) arrivedLocked(k receipt) {
	if x := cl.receipts[k]; x != nil && x.arrived == 0 {
		x.arrived = cl.MomentLocked()
	}
}

// KnownLocked returns the moment from which the store knows that the initiator has the response to a compare and write.
// That is when the gateway's receipt arrived or, if the gateway sent none, when the gateway learned it.
func (cl *Cluster) KnownLocked(c *Command) uint64 {
	if c.heard == 0 {
		return Never
	}
	for _, x := range cl.deliveries {
		if x.taken || x.sent < c.heard || int(x.initiator) != c.Initiator || x.chunk != c.First%cl.Plan.copysets {
			continue
		}
		x.taken = true
		if x.arrived == 0 {
			return Never
		}
		return x.arrived
	}
	return c.heard
}
