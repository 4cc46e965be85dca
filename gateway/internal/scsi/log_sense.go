package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/logpage"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// logSense is LOG SENSE (SPC-4 6.8). No value is accumulated or saved. So the PC field has no effect, and the table
// refuses SP.
func logSense(ctx context.Context, a *attachment, c *Command) {
	var space logpage.Space
	if c.CDB[2]&0x3F == logpage.Provisioning {
		space = a.space(ctx)
	}
	p, fault := logpage.Append(c.small[:0], c.CDB[2]&0x3F, c.CDB[3], c.u16(5), space)
	switch fault {
	case logpage.NoPage:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(2, 5))
	case logpage.NoSubpage:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(3, 7))
	case logpage.BadPointer:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(5, 7))
	default:
		c.reply(p, uint64(c.u16(7)))
	}
}

// space returns the volume's space in threshold sets. A set in partial use counts as used.
func (b *blockDevice) space(ctx context.Context) logpage.Space {
	r, ok := b.backend.(backend.SpaceReporter)
	if !ok {
		return logpage.Space{}
	}
	used, available := r.Space(ctx)
	const set = 1 << thresholdSet
	return logpage.Space{
		HasUsed: used >= 0, Used: (uint64(max(used, 0)) + set - 1) / set,
		HasAvailable: available >= 0, Available: uint64(max(available, 0)) / set,
	}
}
