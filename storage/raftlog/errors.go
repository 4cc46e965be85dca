package raftlog

import (
	"errors"
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog/internal/codec"
)

// ErrClosed is returned by calls on a closed Log.
var ErrClosed = errors.New("raftlog: the log is closed")

// ErrNoLog is returned by Inspect when there is no segment.
var ErrNoLog = errors.New("raftlog: the log does not exist")

// ErrNoGroup is returned by the methods of a Group whose copyset was removed.
var ErrNoGroup = errors.New("raftlog: the copyset was removed")

// Errors about the content of a segment.
type (
	// CorruptError reports damage that a crash cannot explain. When Open returns it, the damage may affect any copyset.
	CorruptError = codec.CorruptError
	// ForeignError reports that a segment belongs to another log.
	ForeignError = codec.ForeignError
	// VersionError reports that the log was written by a newer release.
	VersionError = codec.VersionError
)

// FailedError reports that a write or sync of the log failed. The content of the disk is unknown from then on, so every
// later Append, Compact and PrepareSpare returns the same error. So does a later Open, if the failure could still be
// recorded on disk. The peers in this log must not vote again under their ids.
type FailedError struct {
	// Op names the step that failed.
	Op string
	// Err is the cause.
	Err error
}

func (e *FailedError) Error() string { return fmt.Sprintf("raftlog: failed: %s: %v", e.Op, e.Err) }

// Unwrap returns the cause.
func (e *FailedError) Unwrap() error { return e.Err }

// TailError reports that the tail of a sideloaded entry is damaged or unreadable. The rest of the entry is intact.
type TailError struct {
	// CRC is the checksum that Sidecar.Tail returned for the entry.
	CRC uint32
	// Load is the error of Sidecar.Load, if any.
	Load error
	// Err is the cause, usually a *CorruptError.
	Err error
}

func (e *TailError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *TailError) Unwrap() error { return e.Err }

// NoSpaceError reports that an Append needed a new segment and could not get one, because the disk is full or the
// process is out of file descriptors (vfs.IsShortage). Nothing was written and the log is still usable. Compact and an
// Append without entries (a truncation, vote or removal) can use a reserve that is not available to entries.
type NoSpaceError struct {
	// Err is the cause, such as syscall.ENOSPC.
	Err error
}

func (e *NoSpaceError) Error() string {
	return fmt.Sprintf("raftlog: cannot allocate a segment: %v", e.Err)
}

// Unwrap returns the cause.
func (e *NoSpaceError) Unwrap() error { return e.Err }

// UpdateError reports that an Update violates a rule of Append. No part of the Append was written and the log is still
// usable. The caller has a bug and should stop the copyset.
type UpdateError struct {
	// Copyset is the copyset of the update.
	Copyset layout.CopysetID
	// Reason describes the violation.
	Reason string
}

func (e *UpdateError) Error() string {
	return fmt.Sprintf("raftlog: update of copyset %d refused: %s", e.Copyset, e.Reason)
}
