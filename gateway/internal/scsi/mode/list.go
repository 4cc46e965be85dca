package mode

import (
	"encoding/binary"
	"math"

	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// Lengths of the mode parameter headers (SPC-4 7.5.5), in bytes:
//
//	(6)   0 length-1     1 medium type  2 device specific  3 descriptor length
//	(10)  0 length-2(2)  2 medium type  3 device specific  4 LONGLBA  5 reserved  6 descriptor length(2)
const (
	header6  = 4
	header10 = 8
)

// Header has the values for mode parameter headers and block descriptors.
type Header struct {
	Blocks   uint64 // capacity in logical blocks
	Length   uint32 // logical block length in bytes
	Specific byte   // device specific parameter
}

// Begin6 appends the header of MODE SENSE(6) and, unless dbd, the short block descriptor. End6 completes it.
func (h Header) Begin6(p []byte, dbd bool) []byte {
	p = append(p, 0, 0, h.Specific, 0)
	if !dbd {
		p[3] = 8
		p = h.appendDescriptor(p, false)
	}
	return p
}

// End6 writes the length of the response p into its header.
func End6(p []byte) []byte {
	p[0] = byte(len(p) - 1)
	return p
}

// Begin10 appends the header of MODE SENSE(10) and, unless dbd, a block descriptor: with long the long one. End10 completes
// it.
func (h Header) Begin10(p []byte, dbd, long bool) []byte {
	p = append(p, 0, 0, 0, h.Specific, 0, 0, 0, 0)
	switch {
	case dbd:
	case long:
		p[4], p[7] = 0x01, 16
		p = h.appendDescriptor(p, true)
	default:
		p[7] = 8
		p = h.appendDescriptor(p, false)
	}
	return p
}

// End10 writes the length of the response p into its header.
func End10(p []byte) []byte {
	binary.BigEndian.PutUint16(p, uint16(len(p)-2))
	return p
}

// appendDescriptor appends the short (8 bytes) or long (16 bytes) LBA mode parameter block descriptor (SBC-3 6.4.2). A
// capacity that the short one cannot hold is FFFFFFFFh.
func (h Header) appendDescriptor(p []byte, long bool) []byte {
	if long {
		p = binary.BigEndian.AppendUint64(p, h.Blocks)
		p = append(p, 0, 0, 0, 0)
	} else {
		p = binary.BigEndian.AppendUint32(p, uint32(min(h.Blocks, math.MaxUint32)))
	}
	return binary.BigEndian.AppendUint32(p, h.Length)
}

// Pages returns the offset of the pages in a parameter list of MODE SELECT(6), or with ten of MODE SELECT(10). The
// block descriptor must match the logical unit; if not, the Fault points at it.
func (h Header) Pages(list []byte, ten bool) (at int, fault *Fault) {
	header := header6
	if ten {
		header = header10
	}
	if len(list) < header {
		return 0, &Fault{Truncated: true}
	}
	descriptor := int(list[3])
	long := false
	if ten {
		descriptor = int(binary.BigEndian.Uint16(list[6:]))
		long = list[4]&0x01 != 0
	}
	at = header + descriptor
	if at > len(list) {
		return 0, &Fault{Truncated: true}
	}
	if !h.same(list[header:at], long) {
		return 0, &Fault{At: header, Bit: -1}
	}
	return at, nil
}

// same reports whether a block descriptor matches the logical unit. A number of blocks of 0 or all ones means "unchanged"
// (SBC-3 6.4.2).
func (h Header) same(d []byte, long bool) bool {
	if len(d) == 0 {
		return true
	}
	var blocks, length, all uint64
	switch {
	case !long && len(d) == 8:
		blocks = uint64(binary.BigEndian.Uint32(d))
		all = math.MaxUint32
		length = uint64(binary.BigEndian.Uint32(d[4:]) & 0xFFFFFF)
	case long && len(d) == 16:
		blocks = binary.BigEndian.Uint64(d)
		all = math.MaxUint64
		length = uint64(binary.BigEndian.Uint32(d[12:]))
	default:
		return false
	}
	return length == uint64(h.Length) && (blocks == 0 || blocks == all || blocks == h.Blocks)
}

// SelectList validates a whole MODE SELECT parameter list with Pages and Select. A Fault points into the list.
func (u Unit) SelectList(m Header, list []byte, ten bool) (reservation.Settings, *Fault) {
	at, fault := m.Pages(list, ten)
	if fault != nil {
		return 0, fault
	}
	next, fault := u.Select(list[at:])
	if fault != nil {
		fault.At += at
	}
	return next, fault
}
