package pdu

import "math"

// ResidualKind is the direction in which a transfer differed from the length that the initiator expected.
type ResidualKind uint8

// The kinds of a Residual.
const (
	ResidualNone      ResidualKind = iota
	ResidualUnderflow              // U: Count bytes of the expected were not transferred
	ResidualOverflow               // O: Count bytes more would have been transferred had they been expected
)

// Residual is a residual count with its O or U bit, RFC 7143 section 11.4.5. Count is in bytes and 0 iff Kind is
// ResidualNone.
type Residual struct {
	Kind  ResidualKind
	Count uint32
}

// ResidualOf returns the residual of a command that expected to transfer expected bytes and had actual bytes to
// transfer. An overflow is capped at 32 bits.
func ResidualOf(expected uint32, actual uint64) Residual {
	switch e := uint64(expected); {
	case actual < e:
		return Residual{ResidualUnderflow, uint32(e - actual)}
	case actual > e:
		return Residual{ResidualOverflow, uint32(min(actual-e, math.MaxUint32))}
	}
	return Residual{}
}

func (r Residual) flags(over, under byte) byte {
	switch r.Kind {
	case ResidualOverflow:
		return over
	case ResidualUnderflow:
		return under
	}
	return 0
}
