// Package backend is the border between SCSI and the store: a volume as one initiator reaches it. It knows no command.
//
//	backend.go               Backend, which every volume has, and its errors
//	optional.go              interfaces that a Backend may have besides
//	compare.go fill.go or.go operations that combine several calls of a Backend
package backend

import (
	"context"
	"errors"
	"fmt"
)

// Block is the unit of allocation of every Backend, in bytes: the smallest range that Unmap frees, and the UNMAP
// GRANULARITY of the Block Limits VPD page.
const Block = 4096

// Backend is one volume as one initiator reaches it. Offsets and lengths are bytes, are never
// negative and never pass the capacity that the logical unit was given; a length is never zero. Only Unmap promises
// alignment. All methods are called from many goroutines at the same time and may block; they return soon after
// ctx is done. Buffers are borrowed until the method returns.
//
// Errors are compared with errors.Is to the errors below. Any other error becomes HARDWARE ERROR, INTERNAL TARGET
// FAILURE. An error after ctx is done ends the command without a status.
type Backend interface {
	// Read fills p from off. Bytes that were never written, or were unmapped, are zero.
	Read(ctx context.Context, p []byte, off int64) error

	// Write stores p at off; the bytes are on stable storage when it returns nil. A write of a part of a
	// Block keeps the rest of it, also against concurrent writes of that rest. One unit of
	// Limits.MaxAtomic is written whole or not at all.
	Write(ctx context.Context, p []byte, off int64) error

	// Unmap deallocates; off and length are multiples of Block. The range reads as zeroes afterwards.
	Unmap(ctx context.Context, off, length int64) error

	// CompareAndWrite atomically compares the volume at off with compare and, when equal, replaces it with write,
	// which has the same length; neither goes beyond one Block. It returns -1 when it wrote and else the index of the
	// first byte that differs, having written nothing. An outcome is exact also when the operation was retried below.
	CompareAndWrite(ctx context.Context, off int64, compare, write []byte) (mismatch int, err error)

	// Allocated reports whether the byte at off lies in an allocated Block. run is the number of bytes from off
	// with the same answer, at most length and at least one.
	Allocated(ctx context.Context, off, length int64) (allocated bool, run int64, err error)
}

// Errors of a Backend, with their sense data.
var (
	// ErrStaleEpoch: the initiator's path moved to another gateway. The operation may have been done before, as a
	// whole or in part; it will not be done later. It becomes ABORTED COMMAND, COMMANDS CLEARED BY DEVICE SERVER
	// (0B/2F/02). This sense code ends the command without blaming the volume, and the initiator can repeat the
	// command on any path. NOT READY or ILLEGAL REQUEST would fail the path or the device instead.
	ErrStaleEpoch = errors.New("scsi: the path moved to another gateway")

	// ErrNoSpace: no space is left to allocate. DATA PROTECT, SPACE ALLOCATION FAILED WRITE PROTECT (07/27/07).
	ErrNoSpace = errors.New("scsi: no space left for the volume")

	// ErrMedium: the data are lost. MEDIUM ERROR, UNRECOVERED READ ERROR (03/11/00) or, for a write, WRITE ERROR
	// (03/0C/00). A *Error also names the place.
	ErrMedium = errors.New("scsi: medium error")

	// ErrReservationConflict: a reservation forbids the operation. Status RESERVATION CONFLICT, no sense data.
	ErrReservationConflict = errors.New("scsi: reservation conflict")

	// ErrBusy: the operation had no effect, and may succeed later. Status BUSY, no sense data.
	ErrBusy = errors.New("scsi: busy")

	// ErrAccessRevoked: the initiator's right to the volume was taken away.
	// ILLEGAL REQUEST, ACCESS DENIED - NO ACCESS RIGHTS (05/20/02).
	ErrAccessRevoked = errors.New("scsi: access to the volume was revoked")

	// ErrGone: the volume was deleted. ILLEGAL REQUEST, LOGICAL UNIT NOT SUPPORTED (05/25/00).
	ErrGone = errors.New("scsi: volume is gone")

	// ErrSanitizing: the volume is being sanitized. NOT READY, SANITIZE IN PROGRESS (02/04/1B).
	ErrSanitizing = errors.New("scsi: volume is being sanitized")

	// ErrSnapshots: a SANITIZE would leave old data in snapshots. ILLEGAL REQUEST, COMMAND SEQUENCE ERROR (05/2C/00).
	ErrSnapshots = errors.New("scsi: volume has snapshots")

	// ErrRollback: the volume is being rolled back, or was since a copy began. NOT READY, BECOMING READY (02/04/01).
	ErrRollback = errors.New("scsi: volume is rolled back")

	// ErrAccessChanged: the operation was judged by possibly outdated reservations. The operation had no effect; the
	// command is judged again and begins anew.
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
