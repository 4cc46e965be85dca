package scsi

// The device server's part of the task management functions (SAM-5 section 7). The transport aborts the commands.

import (
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// PendingAttention returns the unit attention that the next command to lun would report, and the number of pending
// ones. It returns NoSense and 0 if there is none, or if lun is absent (QUERY ASYNCHRONOUS EVENT, SAM-5 section
// 7.10).
func (n *Nexus) PendingAttention(lun sam.LUN) (code sense.Code, waiting int) {
	if a := n.lookup(lun); a != nil {
		return a.Attentions.Peek()
	}
	return sense.NoSense, 0
}

// RestoreAttention is called for a command that was aborted after Execute returned, so that the initiator never sees
// its outcome. If the outcome reported a unit attention, that condition becomes pending again.
func (n *Nexus) RestoreAttention(c *Command) {
	code := c.attention
	c.attention = sense.NoSense
	if a := n.lookup(c.LUN); a != nil && code != sense.NoSense {
		a.Attentions.Restore(code)
	}
}

// ResetNexus performs an I_T NEXUS RESET on the device server. On every logical unit, unit attention 29/07 replaces the
// nexus' pending ones. Other nexuses are not affected. The caller ends its commands first.
func (n *Nexus) ResetNexus() {
	for _, a := range n.view.Load().sorted {
		a.Attentions.Reset(sense.AttentionNexusLoss)
		a.endLegacy()
	}
}
