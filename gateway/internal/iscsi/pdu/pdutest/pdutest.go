// Package pdutest is the initiator's half of the codec of package pdu, for tests of the target: it encodes requests and
// parses responses. The parsers refer to the data that they are given, and their errors are *pdu.FormatError.
package pdutest

import (
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// Bits of the first two bytes of a header.
const (
	flagImmediate = 0x40 // byte 0: I
	flagFinal     = 0x80 // F, in login PDUs T
	flagContinue  = 0x40 // C, in text and login PDUs
	shiftCSG      = 2
	maskStage     = 0x03
	maskFunction  = 0x7f
	maskSNACKType = 0x0f

	flagAck           = 0x40 // A
	flagBidiOverflow  = 0x10 // o
	flagBidiUnderflow = 0x08 // u
	flagOverflow      = 0x04 // O
	flagUnderflow     = 0x02 // U
	flagStatus        = 0x01 // S
)

// MaxLUNNumber is the largest number that a single-level LUN of the flat format can hold.
const MaxLUNNumber = 1<<14 - 1

// LUNOf returns the LUN for number n: peripheral format up to 255, flat above. It panics if n > MaxLUNNumber.
func LUNOf(n uint16) pdu.LUN {
	switch {
	case n < 256:
		return pdu.LUN{1: byte(n)}
	case n <= MaxLUNNumber:
		return pdu.LUN{0: 0x40 | byte(n>>8), 1: byte(n)}
	}
	panic(fmt.Sprintf("pdutest: LUN %d", n))
}

// CheckData takes the DataRest bytes of a frame, checks the data digest if there is one, and returns the data without
// padding, which is part of rest.
func CheckData(s pdu.FrameSize, rest []byte) (data []byte, err error) {
	return rest[:s.Data:s.Data], s.CheckSplitData(rest[:s.Data], rest[s.Data:])
}
