package cut

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// SwitchQuick is a limit for Switch that leaves time for the commit and for the retries of gateways, so that hosts wait
// for less than a second.
const SwitchQuick = 500 * time.Millisecond

// Switch prepares the end of a move, which replaces a volume with a copy of it in other copysets. The number of its
// version must never have been used. most limits the time from PAUSE to the end of catchUp. Whatever it is, a write that
// has waited for HoldMax ends the pause, and the switch fails.
//
//	WAKE ──► PAUSE n to all ──► catchUp ──► SEAL n to all ──► the caller stores the new placement, and tells the gateways
//	              └────────────────┴──────────────┴─────────────────► KEEP n to all
//
// PAUSE is a HOLD whose version stays if the hold times out. catchUp must make the copy equal to version n. SEAL succeeds
// only while the hold is in force, and makes the copyset reject reads and mutations until KEEP or DROP.
//
// If Switch succeeds, every copyset is sealed and its content is still version n. The copy therefore has every
// acknowledged write, and a gateway with the old placement can neither read nor write. The caller must either store the
// new placement and never send KEEP or DROP n, or call Release. After an error it must call Release. Hosts wait for that
// only in the copysets that were sealed, so the successor of a caller that dies must call it too. A late PAUSE or SEAL
// has no lasting effect: the first times out, and the second finds no hold.
func Switch(ctx context.Context, send Sender, most time.Duration, catchUp func(context.Context) error) error {
	if err := send(ctx, Wake, wakeMax); err != nil {
		return &Error{Wake, err}
	}
	paused, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	if err := send(paused, Pause, answerMax); err != nil {
		return &Error{Pause, err}
	}
	if err := catchUp(paused); err != nil {
		return err
	}
	if err := send(ctx, Seal, answerMax); err != nil {
		return &Error{Seal, err}
	}
	return nil
}

// Release ends the pause and the seal of a Switch that is given up. If it succeeds, all copysets have the version. A
// copyset rejects it if it has missed the PAUSE, in which case catchUp was not called, and the caller must send Drop.
func Release(ctx context.Context, send Sender) error {
	if err := send(ctx, Keep, keepMax); err != nil {
		return &Error{Keep, err}
	}
	return nil
}

// Successor encodes the copy that a SEAL names: 8 bytes, little endian.
func Successor(id layout.VolumeID) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(id)) }
