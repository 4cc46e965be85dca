package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// requestSense is REQUEST SENSE (SPC-4 6.39). Each CHECK CONDITION carries its own sense data, so this command reports
// the first of: the oldest unit attention, which it clears; an unfinished SANITIZE; NOT READY during a rollback; NO
// SENSE. DESC selects the descriptor format.
func requestSense(_ context.Context, a *attachment, c *Command) {
	if code, ok := a.Attentions.Take(); ok {
		c.replySense(sense.Data{Code: code})
		return
	}
	if code := a.unfinishedSanitize(); code != sense.NoSense {
		c.replySense(sense.Data{Code: code})
		return
	}
	c.replySense(sense.Data{Code: a.unit.CheckContent(a.unit.Content())})
}

// replySense sends d as data-in, in the format that the CDB's DESC bit selects.
func (c *Command) replySense(d sense.Data) {
	var p [sense.Max]byte
	n := d.Put(p[:], c.CDB[1]&0x01 != 0)
	c.reply(p[:n], uint64(c.CDB[4]))
}
