package backend

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sanitize"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Prompt is an optional interface of a Backend that often has the answer at hand, such as memory or a cache. READ
// and WRITE are then tried on the goroutine that received them, without waking another one.
//
// Both methods return at once. done is false, and nothing happened, if they would have to wait for anything but the
// processor. Otherwise err is the error that Read or Write of Backend would return.
type Prompt interface {
	TryRead(p []byte, off int64) (done bool, err error)
	TryWrite(p []byte, off int64) (done bool, err error)
}

// SpaceReporter is a Backend that knows the space of its thinly provisioned volume.
type SpaceReporter interface {
	// Space returns the bytes allocated to the volume, and the bytes that the shared pool still has for it. A
	// negative value is unknown. Space begins no I/O and returns soon after ctx is done.
	Space(ctx context.Context) (used, available int64)
}

// Fencer is a Backend that can be fenced. Once done is called, no write can take effect whose context had ended
// before Fence. done is called once, on any goroutine, perhaps before Fence returns. Fence does not block. A
// Backend that is no Fencer has no writes that outlive their context.
type Fencer interface{ Fence(done func()) }

// Sanitizer is a Backend that can make its whole volume unreadable. The operation belongs to the volume. It goes on
// regardless of the command that started it, of the session, and of other backends of the volume.
type Sanitizer interface {
	// Sanitizing returns the state of the volume. Every command calls it, so it returns at once.
	Sanitizing() sanitize.Status

	// Sanitize begins the operation o on the size bytes of the volume; done is closed when the operation has ended.
	// ErrSanitizing says that an earlier operation still runs. ctx is the command's: it bounds the preparation.
	Sanitize(ctx context.Context, by reservation.Nexus, o sanitize.Order, size int64) (done <-chan struct{}, err error)

	// ExitSanitize makes the volume usable again after Sanitizing reported a failure.
	ExitSanitize(ctx context.Context, by reservation.Nexus) error
}

// Reserver is a Backend whose logical unit can be reserved. The
// reservations belong to the logical unit, across all processes that serve it. Reserve and Reservations pass new
// reservations to lu.Unit.SetReservations before they return.
type Reserver interface {
	// Reserve requests a change, which is in force when Reserve returns: the Backend then refuses access that the
	// change took away. Ports of the request need not be set. The error is ErrAccessRevoked, ErrBusy, or that of ctx.
	Reserve(ctx context.Context, r *reservation.Request) (reservation.Status, error)

	// Reservations returns the reservations that were in force at some time during the call. The error is
	// ErrAccessRevoked, ErrBusy, or that of ctx.
	Reservations(ctx context.Context) (*Reservations, error)

	// Refresh reads the reservations and their mappings anew, unless newer ones than seen are already known. It
	// returns soon, even if they can not be read. The error is ErrAccessRevoked, or nil.
	Refresh(ctx context.Context, seen *Reservations) error

	// EndLegacy ends the SPC-2 reservation of a nexus (NexusLost). It does not block. Until the reservation has
	// ended, Reserve and Reservations of this process wait for the same logical unit.
	EndLegacy(r *reservation.Request)

	// Reset tells other processes that the logical unit was reset (UnitReset). It calls done when no earlier
	// command can take effect any more, through any process. done is called once, on any goroutine, perhaps before
	// the return; it is not called if that is not known in time. Reset does not block; Reserve and Reservations
	// wait as for EndLegacy.
	Reset(r *reservation.Request, done func())
}

// Reservations are the reservations of a logical unit, with the access generation that belongs to them. Immutable.
//
// A command is bound to the access generation known here, and judged by the mapping too. So the mapping must be at
// least as new as the generation. A caller with new mappings sets them first, and then their reservations. A
// command reads the reservations first, and then the mapping.
type Reservations struct {
	Access uint64
	// Rights is the last access generation that rose because of mappings, if those mappings did not come with it;
	// else 0.
	Rights uint64
	State  *reservation.State
}
