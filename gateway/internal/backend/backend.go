// Package backend defines the interface between the gateway's front ends and the store: one initiator's access to one
// volume. It is independent of transports and of individual commands.
//
//	backend.go                the Backend interface and its errors
//	allocation.go             the holes of a volume
//	optional.go               further interfaces that a Backend may implement
//	proof.go                  how a Backend reaches the initiator: liveness checks and receipts
//	compare.go fill.go or.go  operations composed of several Backend calls
//	sense.go                  SCSI status and sense codes for the errors
package backend

import (
	"context"
	"errors"
	"fmt"
)

// Block is the unit of allocation of every Backend, in bytes: the smallest range that Unmap frees.
const Block = 4096

// Backend is one initiator's access to one volume. Offsets and lengths are in bytes, never negative and never beyond
// the capacity of the logical unit, and a length is never zero. Only Unmap is guaranteed aligned arguments. All methods
// are called concurrently and may block, but return soon after ctx is done. Buffers are borrowed until the method
// returns.
//
// Errors are matched with errors.Is against the errors below. Any other error becomes HARDWARE ERROR, INTERNAL TARGET
// FAILURE. An error after ctx is done ends the command without a status.
type Backend interface {
	// Read fills p from off. Bytes that were never written, or were unmapped, are zero.
	Read(ctx context.Context, p []byte, off int64) error

	// Write stores p at off. The data is on stable storage when it returns nil. A write to part of a Block preserves
	// the rest, even against concurrent writes to it. One unit of lu.Limits.MaxAtomic is written atomically.
	Write(ctx context.Context, p []byte, off int64) error

	// Unmap deallocates; off and length are multiples of Block. The range reads as zeroes afterwards.
	Unmap(ctx context.Context, off, length int64) error

	// CompareAndWrite atomically compares the volume at off with compare and, if they are equal, replaces it with
	// write, which has the same length. Neither extends beyond one Block. It returns -1 if it wrote, and otherwise the
	// index of the first byte that differs. The outcome is exact even if the operation was retried internally.
	CompareAndWrite(ctx context.Context, off int64, compare, write []byte) (mismatch int, err error)

	// Allocations tells the state of each Block.
	Allocations
}

// Errors of a Backend, with their sense data.
var (
	// ErrStaleEpoch: the initiator's path moved to another gateway. The operation may already have taken effect, fully
	// or partly, but will not do so later. It becomes ABORTED COMMAND, COMMANDS CLEARED BY DEVICE SERVER (0B/2F/02),
	// which lets the initiator retry on any path. NOT READY or ILLEGAL REQUEST would fail the path or the device
	// instead.
	ErrStaleEpoch = errors.New("scsi: the path moved to another gateway")

	// ErrNoSpace: no space is left to allocate. DATA PROTECT, SPACE ALLOCATION FAILED WRITE PROTECT (07/27/07).
	ErrNoSpace = errors.New("scsi: no space left for the volume")

	// ErrMedium: the data is lost. MEDIUM ERROR, UNRECOVERED READ ERROR (03/11/00) or, for a write, WRITE ERROR
	// (03/0C/00). An *Error also gives the offset.
	ErrMedium = errors.New("scsi: medium error")

	// ErrReservationConflict: a reservation forbids the operation. Status RESERVATION CONFLICT, no sense data.
	ErrReservationConflict = errors.New("scsi: reservation conflict")

	// ErrBusy: the operation had no effect, and may succeed later. Status BUSY, no sense data.
	ErrBusy = errors.New("scsi: busy")

	// ErrAccessRevoked: the initiator's access to the volume was revoked. ILLEGAL REQUEST, ACCESS DENIED - NO ACCESS
	// RIGHTS (05/20/02).
	ErrAccessRevoked = errors.New("scsi: access to the volume was revoked")

	// ErrGone: the volume was deleted. ILLEGAL REQUEST, LOGICAL UNIT NOT SUPPORTED (05/25/00).
	ErrGone = errors.New("scsi: volume is gone")

	// ErrSanitize: the previous release has left a SANITIZE unfinished. MEDIUM ERROR, SANITIZE COMMAND FAILED (03/31/03).
	ErrSanitize = errors.New("scsi: a SANITIZE of the volume is unfinished")

	// ErrRollback: the volume is being rolled back, or was since a copy began. NOT READY, BECOMING READY (02/04/01).
	ErrRollback = errors.New("scsi: volume is being rolled back")

	// ErrAccessChanged: the operation was checked against reservations that may be outdated, and had no effect. The
	// command is checked again and restarted.
	ErrAccessChanged = errors.New("scsi: reservations may have changed")
)

// Error is an ErrMedium with the offset of the fault; the sense data carry the offset as INFORMATION.
type Error struct {
	Offset int64 // first byte of the volume that could not be read or written
	Err    error // cause, may be nil
}

func (e *Error) Error() string {
	return fmt.Sprintf("scsi: medium error at byte %d: %v", e.Offset, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Is reports that an Error is an ErrMedium.
func (e *Error) Is(target error) bool { return target == ErrMedium }
