package scsi

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// sanitizeOverwrite and sanitizeBlockErase are SANITIZE (SBC-4 5.34): the whole volume is overwritten, or unmapped.
// With IMMED the command ends when the operation has begun. An abort of the command does not end the operation.

func sanitizeOverwrite(ctx context.Context, a *attachment, c *Command) {
	n := int(c.u16(7))
	block := a.unit.BlockLength()
	if !sanitize.Fits(n, block) {
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(7, 7))
		return
	}
	list, ok := c.parameterList(n)
	if !ok {
		return
	}
	o, at, bit, ok := sanitize.ParseOverwrite(list, block)
	if !ok {
		c.refuse(sense.InvalidFieldInParameters, sense.InData(at, bit))
		return
	}
	a.sanitize(ctx, c, o)
}

func sanitizeBlockErase(ctx context.Context, a *attachment, c *Command) {
	a.sanitize(ctx, c, sanitize.Order{})
}

// sanitize begins o and, without IMMED, waits for its end.
func (a *attachment) sanitize(ctx context.Context, c *Command, o sanitize.Order) {
	if a.sanitizer == nil {
		c.refuse(sense.InvalidOperationCode, sense.InCDB(0, 7))
		return
	}
	o.Exit = c.CDB[1]&0x20 != 0
	done, err := a.sanitizer.Sanitize(ctx, a.nexus.config.Reservation, o, int64(a.unit.Blocks()<<a.unit.Shift()))
	if err != nil {
		c.failBackend(ctx, err, true)
		return
	}
	if immed := c.CDB[1]&0x80 != 0; immed {
		return
	}
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		c.failBackend(ctx, err, true)
		return
	}
	if a.sanitizer.Sanitizing().State == sanitize.Failed {
		c.fail(sense.Data{Code: sense.SanitizeFailed})
	}
}

// sanitizeExitFailure is SANITIZE with EXIT FAILURE MODE. After a failure it makes the volume usable again with its
// present content, if the failed SANITIZE allowed that. Without a failure it has no effect.
func sanitizeExitFailure(ctx context.Context, a *attachment, c *Command) {
	if a.sanitizer == nil {
		c.refuse(sense.InvalidOperationCode, sense.InCDB(0, 7))
		return
	}
	switch s := a.sanitizer.Sanitizing(); {
	case s.State != sanitize.Failed:
	case !s.Exit:
		c.refuse(sense.InvalidFieldInCDB, sense.InCDB(1, 4))
	default:
		if err := a.sanitizer.ExitSanitize(ctx, a.nexus.config.Reservation); err != nil {
			c.failBackend(ctx, err, true)
		}
	}
}

// sanitized checks a command against the state of the volume's last SANITIZE, and ends c if it cannot run. After a
// failure, another SANITIZE may run.
func (a *attachment) sanitized(c *Command, op *operation) bool {
	if a.sanitizer == nil {
		return true
	}
	s := a.sanitizer.Sanitizing()
	switch {
	case s.State == sanitize.Idle:
		return true
	case s.State == sanitize.Failed && op.opcode() == opSanitize:
		return true
	}
	c.fail(sanitizeSense(s))
	return false
}

// sanitizeSense returns the sense data for a command that cannot run because of s, which is not Idle.
func sanitizeSense(s sanitize.Status) sense.Data {
	if s.State == sanitize.Failed {
		return sense.Data{Code: sense.SanitizeFailed}
	}
	return sense.Data{Code: sense.SanitizeInProgress, Field: sense.Progress(s.Progress)}
}
