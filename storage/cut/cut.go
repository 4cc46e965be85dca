// Package cut takes one instant of several volumes in all their copysets: the cut of a snapshot. It is a write barrier
// in the logs of the copysets, and gateways take no part. The package has the order of the steps. The metaserver sends
// them, and so does the simulator.
//
//	WAKE to all ──► HOLD n to all ──all have answered──► KEEP n to all ──all holds had lasted──► version n is the snapshot
//	    │                 │                                    │
//	    ▼                 └──────────────► DROP n to all ◄─────┘
//	no host has waited
//
// HOLD takes version n of the volumes, and holds them: the copyset refuses their mutations, and gateways repeat those.
// KEEP lifts the hold, and its answer tells whether the hold has lasted. DROP ends version and hold, and refuses a HOLD
// n that comes late. A leader ends a hold after HoldMax (ABANDON), because the sender may have died.
//
// # Proof
//
// Take a moment after the last answer to HOLD and before the first KEEP was sent. Every KEEP found its hold in force. So
// at that moment every copyset was held, and its content was version n. The snapshot is the content of all volumes at
// that instant. A write takes effect between its request and its answer. So the snapshot has every write that was
// answered before the cut began. With a write it has every write that was answered, or read, before that one was sent.
// No clock takes part in this: the times below only bound how long hosts wait.
package cut

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Step is a request to all copysets of a cut.
type Step uint8

// The steps.
const (
	// Wake changes nothing. It finds the leaders and wakes quiet copysets.
	Wake Step = iota + 1
	Hold
	Keep
	Drop
)

// The times of a cut.
const (
	// wakeMax leaves time for an election.
	wakeMax = 5 * time.Second
	// answerMax bounds the wait for the answers to HOLD. Hosts wait meanwhile.
	answerMax = time.Second
	// HoldMax is the age at which a leader abandons a hold. A gateway repeats a write after 0.3 s at most, and needs two
	// repetitions to go on. So a write waits 2 s at most.
	HoldMax = 1400 * time.Millisecond
	// keepMax bounds the wait for the answers to KEEP. A copyset that has answered keeps no host waiting.
	keepMax = 5 * time.Second
	// dropMax bounds the wait for the answers to DROP.
	dropMax = time.Second
)

// Sender sends a step to all copysets of a cut at once, and repeats it until it is answered. It returns nil when all
// have agreed. It returns an error at the first refusal or after most, and does not wait for the others then.
type Sender func(ctx context.Context, s Step, most time.Duration) error

// Error is the failure of a cut.
type Error struct {
	Step Step
	Err  error
}

func (e *Error) Error() string { return fmt.Sprintf("cut: step %d: %v", e.Step, e.Err) }
func (e *Error) Unwrap() error { return e.Err }

// Take makes a cut under a number that was never used. After an *Error the number is lost. Unless the step of the error
// is Wake, the caller sends Drop until each copyset has answered. Take has tried that once.
func Take(ctx context.Context, send Sender) error {
	if err := send(ctx, Wake, wakeMax); err != nil {
		return &Error{Wake, err}
	}
	step, err := Hold, send(ctx, Hold, answerMax)
	if err == nil {
		step, err = Keep, send(ctx, Keep, keepMax)
	}
	if err == nil {
		return nil
	}
	_ = send(ctx, Drop, dropMax) // the caller repeats it
	return &Error{step, err}
}

// Volumes encodes the volumes of a step, which ascend: 8 bytes each, little endian.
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
