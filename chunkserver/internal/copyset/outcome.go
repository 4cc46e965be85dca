package copyset

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Code is the result of a command. The numbers are part of the state's format.
type Code uint8

// The codes.
const (
	// OK: the command took effect.
	OK Code = 1
	// StaleFence: a newer (epoch, generation) was seen; Outcome.Fence holds it.
	StaleFence Code = 2
	// StaleAccess: access rights changed since; Outcome.Access holds the newer generation.
	StaleAccess Code = 3
	// Miscompare: a compare and write found other data; Outcome.Offset is the first byte that differs, counted from
	// the start of the compared range.
	Miscompare Code = 4
	// Forgotten: the sequence number is below the low-water mark.
	Forgotten Code = 5
	// Invalid: the command violates the protocol. It is malformed, or beyond the window or another limit.
	Invalid Code = 6
	// Held: the cut Outcome.Cut holds the volume. The mutation had no effect and may be retried.
	Held Code = 7
	// StaleCut: a HOLD has a number up to Outcome.Cut, all of which are used; a KEEP or a SEAL found that the hold had not
	// lasted; the base of an OpRebase does not exist; or an OpDetach or OpSupply is not for the last OpRebase, Outcome.Cut.
	// An OpOpen gets it if it is not for the last salvage, Outcome.Cut.
	StaleCut Code = 8
	// Closed: the copyset is being salvaged. The command had no effect and may be retried.
	Closed Code = 9
	// Lost: the command changes part of a lost block, or compares one. It had no effect.
	Lost Code = 10
	// Sealed: the volume is sealed, and has no outcome for the command. The command had no effect.
	Sealed Code = 11
	// Unfilled is like Lost, for a block of the fill Outcome.Cut. The command may be repeated with another sequence number.
	Unfilled Code = 12
)

// String names the code as the data protocol does.
func (c Code) String() string {
	switch c {
	case OK:
		return "OK"
	case StaleFence:
		return "STALE_FENCE"
	case StaleAccess:
		return "STALE_ACCESS"
	case Miscompare:
		return "MISCOMPARE"
	case Forgotten:
		return "FORGOTTEN"
	case Invalid:
		return "INVALID"
	case Held:
		return "HELD"
	case StaleCut:
		return "STALE_CUT"
	case Closed:
		return "CLOSED"
	case Lost:
		return "LOST"
	case Sealed:
		return "SEALED"
	case Unfilled:
		return "UNFILLED"
	}
	return fmt.Sprintf("code %d", uint8(c))
}

// Outcome is the response to a command.
type Outcome struct {
	Code   Code
	Fence  layout.Fence
	Access layout.AccessGeneration
	Offset uint32
	Cut    uint64
}

// Result is the result of an applied entry for its proposer.
type Result struct {
	Outcome Outcome
	// Proposer is 0 for an entry without a waiter.
	Proposer layout.PeerID
	Proposal uint64
	// Digest asks for a digest of the replica as it is now.
	Digest bool
}
