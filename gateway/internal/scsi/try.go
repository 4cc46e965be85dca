package scsi

import (
	"context"
	"errors"
)

// trial is the state of a command in Try.
type trial uint8

const (
	trialNone  trial = iota
	trialRuns        // the command must not wait
	trialLater       // the command would have to wait
)

// errWouldBlock ends a trial that would have to wait. It never leaves Try.
var errWouldBlock = errors.New("scsi: operation would block")

// Try is a non-blocking Execute for a READ or WRITE on a backend.NonBlocking, including one that fails before it
// reaches the Backend. If the command needs Execute, Try returns false and leaves c unchanged. It also returns false
// while there is a reservation. Its effects cannot be aborted.
func (n *Nexus) Try(c *Command) bool {
	if len(c.CDB) == 0 {
		return false
	}
	a := n.lookup(c.LUN)
	if a == nil || a.nonBlocking == nil || !tries(c.CDB[0]) || c.remapped(a) {
		return false
	}
	c.buffer = nil
	c.clearResult()
	c.unit = a.unit
	op := a.admit(c)
	if op == nil {
		return true
	}
	if seen, ok := a.permits(op, c); seen != nil || !ok { // perform may have to refresh the reservations
		return false
	}
	c.trial = trialRuns
	op.run(context.Background(), a, c)
	done := c.trial != trialLater
	c.trial = trialNone
	if !done {
		c.clearResult()
	}
	return done
}

// tries reports whether an operation reads or writes the volume once and has no other effect.
func tries(opcode byte) bool {
	switch opcode {
	case 0x08, 0x28, 0xA8, 0x88, 0x0A, 0x2A, 0xAA, 0x8A: // READ and WRITE (6), (10), (12), (16)
		return true
	}
	return false
}

// readBackend fills p from off for c.
func (b *blockDevice) readBackend(ctx context.Context, c *Command, p []byte, off int64) error {
	if c.trial == trialNone {
		return b.backend.Read(ctx, p, off)
	}
	done, err := b.nonBlocking.TryRead(p, off)
	return c.tried(done, err)
}

// writeBackend stores p at off for c.
func (b *blockDevice) writeBackend(ctx context.Context, c *Command, p []byte, off int64) error {
	if c.trial == trialNone {
		return b.backend.Write(ctx, p, off)
	}
	done, err := b.nonBlocking.TryWrite(p, off)
	return c.tried(done, err)
}

// tried records whether c has to be left to Execute.
func (c *Command) tried(done bool, err error) error {
	if !done {
		c.trial = trialLater
		return errWouldBlock
	}
	return err
}
