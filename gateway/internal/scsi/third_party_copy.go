package scsi

import (
	"context"
	"errors"
	"math/bits"

	"github.com/ashlar-storage/ashlar/gateway/internal/backend"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Shared code of EXTENDED COPY, POPULATE TOKEN and WRITE USING TOKEN. Package thirdparty does the work.

// FenceElsewhere fences the command's writes to logical units other than its own, such as those of EXTENDED COPY. It
// calls done as a backend.Fencer does. Call it from any goroutine after canceling the context of Execute, whether or
// not Execute has returned.
func (c *Command) FenceElsewhere(done func()) { c.running.Fence(done) }

// copyBackend adapts the Backend of an attachment to package thirdparty. Each access is checked like a command of its
// own, against the reservations and the SANITIZE state of this logical unit rather than the one that received the
// command.
type copyBackend struct {
	a *attachment
	// content is that of the logical unit when the copy arrived.
	content lu.Content
	// current returns the attachment with its current mapping, or nil.
	current func() *attachment
}

func (m copyBackend) Read(ctx context.Context, p []byte, off int64) error {
	return m.checked(ctx, reservation.Read, func(ctx context.Context) error { return m.a.backend.Read(ctx, p, off) })
}

func (m copyBackend) Write(ctx context.Context, p []byte, off int64) error {
	return m.checked(ctx, reservation.Write, func(ctx context.Context) error { return m.a.backend.Write(ctx, p, off) })
}

func (m copyBackend) Zero(ctx context.Context, off, length int64) error {
	return m.checked(ctx, reservation.Write, func(ctx context.Context) error { return m.a.deallocate(ctx, off, length) })
}

func (m copyBackend) Allocation(ctx context.Context, off, length int64) (runs []backend.Run, err error) {
	err = m.checked(ctx, reservation.Read, func(ctx context.Context) error {
		var err error
		runs, err = m.a.backend.Allocation(ctx, off, length)
		return err
	})
	return runs, err
}

// protectedError reports that a volume became write-protected, with the code from attachment.protection.
type protectedError struct{ code sense.Code }

func (protectedError) Error() string { return "scsi: write protected" }

// checked performs one access if the reservations and the mapping allow it, bound to their state; see
// attachment.perform. The SANITIZE state and the write protection are read after that state, so they are at least as
// new.
func (m copyBackend) checked(ctx context.Context, class reservation.Class, access func(context.Context) error) error {
	reserver, _ := m.a.backend.(backend.Reserver)
	for asked := false; ; {
		seen, ok := m.a.allows(class)
		if m.a.unfinishedSanitize() != sense.NoSense {
			return backend.ErrSanitize
		}
		if m.a.unit.CheckContent(m.content) != sense.NoSense {
			return backend.ErrRollback
		}
		now := m.current()
		if now == nil || now.backend != m.a.backend { // writes through another backend are not fenced with the copy
			return backend.ErrGone
		}
		code := now.protection()
		switch {
		case class == reservation.Write && code != sense.NoSense:
			return protectedError{code}
		case !ok && (asked || reserver == nil):
			return backend.ErrReservationConflict
		case !ok:
			asked = true
			if err := reserver.Refresh(ctx, seen); err != nil {
				return err
			}
			continue
		}
		bound := reservation.Unbound(ctx)
		if seen != nil {
			bound = reservation.WithAccess(ctx, seen.Access)
		}
		err := access(bound)
		if !errors.Is(err, backend.ErrAccessChanged) || reserver == nil || ctx.Err() != nil {
			return err
		}
		if err := reserver.Refresh(ctx, seen); err != nil {
			return err
		}
	}
}

// copyUnit describes the logical unit as a source or destination of c.
func (a *attachment) copyUnit(c *Command) *thirdparty.Unit {
	return copyBackend{a, c.copyContent(a.unit), a.current}.unit()
}

// unit describes the logical unit of m to package thirdparty.
func (m copyBackend) unit() *thirdparty.Unit {
	a := m.a
	u := &thirdparty.Unit{
		ID: a.unit, NAA: a.unit.Config().Identity.NAA, Shift: a.unit.Shift(), Blocks: a.unit.Blocks(),
		Physical:  byte(bits.TrailingZeros(backend.Block) - int(a.unit.Shift())),
		Backend:   m,
		Protected: a.protection() != sense.NoSense,
		Copies:    &a.unit.Copies,
		Fence:     func(done func()) { done() },
	}
	u.Present = func() bool {
		now := m.current()
		return now != nil && now.backend == a.backend && now.readOnly == a.readOnly
	}
	if f, ok := a.backend.(backend.Fencer); ok {
		u.Fence = f.Fence
	}
	return u
}

// copyUnits returns how c finds the logical unit of a designator. If several LUNs of the nexus lead to it, a writable
// one is preferred. Other targets count only if none does, so a read-only LUN stays read-only for its sessions.
func (n *Nexus) copyUnits(c *Command) thirdparty.Find {
	return func(kind byte, value []byte) *thirdparty.Unit {
		var found *attachment
		for _, a := range n.view.Load().sorted {
			if a.unit.Identity().Has(kind, value) && (found == nil || found.readOnly) {
				found = a
			}
		}
		if found != nil {
			return found.copyUnit(c)
		}
		if c.arrival.others == nil {
			return nil
		}
		other := c.arrival.others.Find(kind, value)
		if other == nil {
			return nil
		}
		return other.copyUnit()
	}
}

// copyOut runs a third-party copy command, whose list identifier begins at byte id of the CDB. It keeps the result
// for later requests. An empty list is no error and has no effect.
func (a *attachment) copyOut(
	ctx context.Context, c *Command, id int,
	run func(*thirdparty.Manager, context.Context, *thirdparty.Request, []byte) *thirdparty.Failure,
) {
	n := c.u32(10)
	if n == 0 {
		return
	}
	list, ok := c.parameterList(int(n))
	if !ok {
		return
	}
	r := &thirdparty.Request{
		Self: a.copyUnit(c), Find: a.nexus.copyUnits(c), Results: &a.results, Running: &c.running,
		ID: c.u32(id), Owner: a.nexus.config.InitiatorName, Explain: explainCopy, Declined: c.declined,
	}
	failure := run(a.nexus.config.Copies, ctx, r, list)
	switch {
	case failure == nil:
	case ctx.Err() != nil || failure.Err != nil:
		c.failBackend(ctx, failure.Err, failure.Writing)
	default:
		c.fail(failure.Sense)
	}
	r.End(byte(c.Status), c.Sense(), c.aborted != nil)
}

// explainCopy returns the sense code of a Backend's error if it is more specific than a device failure.
func explainCopy(err error) uint16 {
	var protected protectedError
	switch {
	case errors.As(err, &protected):
		return uint16(protected.code & 0xFFFF)
	case errors.Is(err, backend.ErrNoSpace):
		return uint16(sense.SpaceAllocationFailed & 0xFFFF)
	case errors.Is(err, backend.ErrAccessRevoked):
		return uint16(sense.AccessDenied & 0xFFFF)
	}
	return 0
}
