// Package sanitize decodes the SANITIZE command (SBC-4 5.34) and describes its progress. It has no state.
//
// The parameter list of the service action OVERWRITE:
//
//	0 INVERT(7) TEST(6..5) OVERWRITE COUNT(4..0)  1 reserved  2 PATTERN LENGTH(2)  4 INITIALIZATION PATTERN
//
// The pattern is 1 byte to a logical block long. It is repeated to fill each logical block, and cut at the end. The
// volume is overwritten OVERWRITE COUNT times; with INVERT, every second pass writes the inverse.
package sanitize

import (
	"encoding/binary"
	"math/bits"
)

// Service actions.
const (
	Overwrite   = 0x01
	BlockErase  = 0x02
	ExitFailure = 0x1F
)

// header is the length of the parameter list before the pattern, in bytes.
const header = 4

// Order is the operation of one SANITIZE. The zero Order erases blocks: each is unmapped and reads as zeroes.
type Order struct {
	// Passes is the number of times that the whole volume is overwritten; 0: it is erased instead.
	Passes int
	// Block is the content of every logical block after an overwrite; nil for an erase.
	Block []byte
	// Invert makes each pass write the inverse of the previous one.
	Invert bool
	// Exit allows EXIT FAILURE MODE after a failure (AUSE).
	Exit bool
}

// Fits reports whether the parameter list of an OVERWRITE may have that length, for logical blocks of block bytes.
func Fits(length, block int) bool { return length > header && length <= header+block }

// ParseOverwrite decodes a parameter list that Fits. For an invalid list, ok is false, and at and bit point to the
// wrong field.
func ParseOverwrite(list []byte, block int) (o Order, at, bit int, ok bool) {
	pattern := list[header:]
	length := int(binary.BigEndian.Uint16(list[2:]))
	switch {
	case list[0]&0x60 != 0:
		return Order{}, 0, 6, false
	case list[0]&0x1F == 0:
		return Order{}, 0, 4, false
	case list[1] != 0:
		return Order{}, 1, 7, false
	case length == 0 || length != len(pattern):
		return Order{}, 2, 7, false
	}
	o = Order{Passes: int(list[0] & 0x1F), Invert: list[0]&0x80 != 0, Block: make([]byte, block)}
	for n := copy(o.Block, pattern); n < block; {
		n += copy(o.Block[n:], pattern)
	}
	return o, 0, 0, true
}

// Fill fills p with the data of a pass (0 is the first). p begins at the start of a logical block.
func (o Order) Fill(p []byte, pass int) {
	if len(p) == 0 {
		return
	}
	n := copy(p, o.Block)
	if o.Invert && pass%2 != 0 {
		for i := range p[:n] {
			p[i] = ^p[i]
		}
	}
	for n < len(p) {
		n += copy(p[n:], p[:n])
	}
}

// State is the state of a volume's last SANITIZE.
type State byte

// States.
const (
	Idle    State = iota // no SANITIZE, or a complete one
	Running              // no other command may use the volume
	Failed               // it ended with an error, so the volume is not to be used
)

// Status is the SANITIZE status of a volume.
type Status struct {
	State State
	// Progress is the completed fraction while Running, in units of 1/65536.
	Progress uint16
	// Exit is set if EXIT FAILURE MODE is allowed after Failed.
	Exit bool
}

// ProgressOf returns done/total in units of 1/65536, at most 65535.
func ProgressOf(done, total uint64) uint16 {
	if done >= total {
		return 65535
	}
	hi, lo := bits.Mul64(done, 65536)
	q, _ := bits.Div64(hi, lo, total)
	return uint16(q)
}
