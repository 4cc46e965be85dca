// Package cut implements the write barrier of a snapshot, which captures one instant of several volumes across all
// their copysets. The barrier lives in the copysets' logs, and gateways take no part in it. This package defines the
// order of the steps; the metaserver and the simulator send them.
//
//	WAKE to all ──► HOLD n to all ──all acknowledged───► KEEP n to all ──all holds had lasted──► version n is the snapshot
//	    │                 │                                    │
//	    ▼                 └──────────────► DROP n to all ◄─────┘
//	no host has waited
//
// HOLD takes version n of the volumes and holds them: the copyset rejects their mutations, which gateways retry. KEEP
// releases the hold, and its response reports whether the hold was still in force. DROP removes the version and the
// hold, and makes the copyset reject a late HOLD n. A leader releases a hold after HoldMax (ABANDON), because the
// sender may have died.
//
// # Proof
//
// Consider an instant after the last response to HOLD and before the first KEEP was sent. Every KEEP found its hold in
// force, so at that instant every copyset was held and its content was version n. The snapshot is thus the content of
// all volumes at that instant. A write takes effect between its request and its acknowledgement, so the snapshot
// contains every write that was acknowledged before the barrier began. If it contains a write, it also contains every
// write that was acknowledged, or read, before that one was sent. The argument uses no clock: the timeouts below only
// bound how long hosts wait.
//
// Switch uses a write barrier to end the move of a volume.
package cut

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Step is a request to all copysets of a write barrier.
type Step uint8

// The steps.
const (
	// Wake changes nothing. It finds the leaders and wakes quiesced copysets.
	Wake Step = iota + 1
	Hold
	Keep
	Drop
	// Pause and Seal are the steps of a Switch.
	Pause
	Seal
)

// Timeouts of the steps.
const (
	// wakeMax leaves time for an election.
	wakeMax = 5 * time.Second
	// answerMax bounds the wait for the responses to HOLD, during which hosts wait.
	answerMax = time.Second
	// HoldMax is the age at which a leader abandons a hold. A gateway retries a write after at most 0.3 s and needs two
	// retries to proceed, so a write waits at most 2 s.
	HoldMax = 1400 * time.Millisecond
	// keepMax bounds the wait for the responses to KEEP. A copyset that has responded no longer blocks hosts.
	keepMax = 5 * time.Second
	// dropMax bounds the wait for the responses to DROP.
	dropMax = time.Second
)

// Sender sends a step to all copysets concurrently, and retries until each responds. It returns nil once all have
// succeeded. It returns an error on the first rejection or after the timeout most, without waiting for the others.
type Sender func(ctx context.Context, s Step, most time.Duration) error

// Error describes a failed write barrier.
type Error struct {
	Step Step
	Err  error
}

func (e *Error) Error() string { return fmt.Sprintf("cut: step %d: %v", e.Step, e.Err) }
func (e *Error) Unwrap() error { return e.Err }

// Take runs a write barrier, whose number must never have been used. After an *Error the number cannot be reused, and
// unless the failed step is Wake, the caller must send Drop until every copyset has responded. Take has already tried
// that once.
func Take(ctx context.Context, send Sender) error {
	if err := send(ctx, Wake, wakeMax); err != nil {
		return &Error{Wake, err}
	}
	step := Hold
	err := send(ctx, Hold, answerMax)
	if err == nil {
		step, err = Keep, send(ctx, Keep, keepMax)
	}
	if err == nil {
		return nil
	}
	_ = send(ctx, Drop, dropMax) // the caller retries
	return &Error{step, err}
}

// Volumes encodes the volumes of a step, 8 bytes each, little endian. ids must be in ascending order.
func Volumes(ids []layout.VolumeID) (b []byte) {
	for _, id := range ids {
		b = binary.LittleEndian.AppendUint64(b, uint64(id))
	}
	return b
}

// Base encodes the base of a clone or rollback: volume and version, 8 bytes each, little endian.
func Base(b layout.Base) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, uint64(b.Volume)), b.Version)
}
