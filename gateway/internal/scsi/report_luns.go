package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// reportLUNs is REPORT LUNS (SPC-4 6.33) for a LUN that is mapped.
func reportLUNs(_ context.Context, a *attachment, c *Command) {
	if field, bad := a.nexus.replyLUNs(c); bad {
		c.refuse(sense.InvalidFieldInCDB, field)
	}
}

// reportLUNsHeader is the length of the list header. The minimum allocation length is twice that.
const reportLUNsHeader = 8

// replyLUNs handles REPORT LUNS. SELECT REPORT 00h and 02h list every mapped LUN and clear REPORTED LUNS DATA HAS
// CHANGED on all of them. 01h lists the well known logical units, of which there are none. It returns the invalid field
// of the CDB, if any.
func (n *Nexus) replyLUNs(c *Command) (field sense.Field, bad bool) {
	selectReport, allocation := c.CDB[2], c.u32(6)
	if selectReport > 2 {
		return sense.InCDB(2, 7), true
	}
	if allocation < 2*reportLUNsHeader {
		return sense.InCDB(6, -1), true
	}
	var attachments []*attachment
	if selectReport != 1 {
		// Drop the attentions before reading the list. A change in between is then in the list and reported once
		// more.
		for _, a := range n.view.Load().sorted {
			a.Attentions.Drop(sense.AttentionLUNsChanged)
		}
		attachments = n.view.Load().sorted
	}
	list := append(c.small[:0], make([]byte, reportLUNsHeader)...)
	binary.BigEndian.PutUint32(list, uint32(8*len(attachments)))
	for _, a := range attachments {
		list = binary.BigEndian.AppendUint64(list, uint64(sam.FlatLUN(a.LUN)))
	}
	c.reply(list, uint64(allocation))
	return sense.Field{}, false
}
