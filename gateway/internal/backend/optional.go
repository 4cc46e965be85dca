package backend

import (
	"context"

	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// NonBlocking is implemented by a Backend that can often complete I/O without waiting, such as memory or a cache. READ
// and WRITE are then attempted on the goroutine that received them, without waking another one.
//
// Both methods return immediately. If they would have to wait for anything but the CPU, they do nothing and done is
// false. Otherwise err is what Backend.Read or Backend.Write would return.
type NonBlocking interface {
	TryRead(p []byte, off int64) (done bool, err error)
	TryWrite(p []byte, off int64) (done bool, err error)
}

// SpaceReporter is a Backend that knows the space of its thinly provisioned volume.
type SpaceReporter interface {
	// Space returns the bytes allocated to the volume, and the bytes that the shared pool still has for it. A negative
	// value means unknown. Space starts no I/O and returns soon after ctx is done.
	Space(ctx context.Context) (used, available int64)
}

// Limited is a Backend whose volume can have a limit. The Backend does not enforce it: the front end makes a command
// wait before the command takes any resources.
type Limited interface {
	// Limiter returns the limiter that all backends of the volume share. It always returns the same one.
	Limiter() *throttle.Limiter
}

// Fencer is a Backend that can be fenced. Once done is called, no write whose context had ended before the call of
// Fence can take effect. done is called once, on any goroutine, possibly before Fence returns. Fence does not block. A
// Backend that is not a Fencer has no writes that outlive their context.
type Fencer interface{ Fence(done func()) }

// Reserver is a Backend whose logical unit can be reserved. The reservations belong to the logical unit, across all
// processes that serve it. Reserve and Reservations pass new reservations to lu.Unit.SetReservations before they
// return.
type Reserver interface {
	// Reserve requests a change, which is in effect when it returns: the Backend then rejects any access that the
	// change revoked. The request's Ports need not be set. The error is ErrAccessRevoked, ErrBusy, or that of ctx.
	Reserve(ctx context.Context, r *reservation.Request) (reservation.Status, error)

	// Reservations returns the reservations that were in force at some time during the call. The error is
	// ErrAccessRevoked, ErrBusy, or that of ctx.
	Reservations(ctx context.Context) (*Reservations, error)

	// Refresh rereads the reservations and their mappings, unless newer ones than seen are already known. It returns
	// soon even if they cannot be read. The error is ErrAccessRevoked or nil.
	Refresh(ctx context.Context, seen *Reservations) error

	// EndLegacy ends the SPC-2 reservation of a nexus (NexusLost). It does not block. Until the reservation has
	// ended, Reserve and Reservations of this process wait for the same logical unit.
	EndLegacy(r *reservation.Request)

	// Reset notifies other processes that the logical unit was reset (UnitReset). It calls done when no earlier command
	// can still take effect through any process. done is called once, on any goroutine, possibly before the return, or
	// never if that is not known in time. Reset does not block. Reserve and Reservations wait for it as they do for
	// EndLegacy.
	Reset(r *reservation.Request, done func())
}

// Reservations are the reservations of a logical unit with their access generation. They are immutable.
//
// A command is bound to this access generation, and is also checked against the mapping, so the mapping must be at
// least as new as the generation. A writer therefore sets new mappings before their reservations, and a command reads
// the reservations before the mapping.
type Reservations struct {
	Access uint64
	// Rights is the last access generation that was raised by a mapping change, if those mappings did not come with it,
	// and otherwise 0.
	Rights uint64
	State  *reservation.State
}

// RestoredSince reports whether r has a later era than old. The era is the upper half of the access generation.
func (r *Reservations) RestoredSince(old *Reservations) bool {
	const eraShift = 32
	return r.Access>>eraShift > old.Access>>eraShift
}

// Supersedes reports whether r is newer than old. Versions are comparable only within an era: if metadata is
// restored without a volume's reservations, their versions start again.
func (r *Reservations) Supersedes(old *Reservations) bool {
	if r.RestoredSince(old) {
		return true
	}
	if r.State.Version < old.State.Version || r.Access < old.Access {
		return false
	}
	return r.State.Version > old.State.Version || r.Access > old.Access
}
