// Package unmaplist reads and checks the parameter list of UNMAP.
package unmaplist

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// Extent is a range of logical blocks.
type Extent struct{ LBA, Blocks uint64 }

// Lengths in the parameter list, in bytes.
const (
	Header        = 8
	descriptorLen = 16
)

// List is the whole block descriptors of UNMAP's parameter list (SBC-3 5.28.2):
//
//	0 UNMAP DATA LENGTH(2)  2 BLOCK DESCRIPTOR DATA LENGTH(2)  4 reserved(4)  8 { LBA(8) BLOCKS(4) reserved(4) }...
type List []byte

// Parse takes the descriptors from a parameter list of at least Header bytes. An incomplete one at
// the end is ignored, as the standard says.
func Parse(list []byte) List {
	n := min(int(binary.BigEndian.Uint16(list[2:])), len(list)-Header)
	return List(list[Header : Header+n-n%descriptorLen])
}

func (l List) at(i int) Extent {
	d := l[i*descriptorLen:]
	return Extent{LBA: binary.BigEndian.Uint64(d), Blocks: uint64(binary.BigEndian.Uint32(d[8:]))}
}

// Check judges all descriptors. most bounds the sum of their blocks, and capacity is that of the logical unit. For a
// wrong list it returns the sense code, and the byte of the parameter list where the wrong field begins.
func (l List) Check(descriptors int, most, capacity uint64) (at int, code sense.Code) {
	count := len(l) / descriptorLen
	if count > descriptors {
		return 2, sense.InvalidFieldInParameters
	}
	var total uint64
	for i := range count {
		e, at := l.at(i), Header+i*descriptorLen
		if e.LBA > capacity || e.Blocks > capacity-e.LBA {
			return at, sense.LBAOutOfRange
		}
		if total += e.Blocks; total > most {
			return at + 8, sense.InvalidFieldInParameters
		}
	}
	return 0, sense.NoSense
}

// Runs calls do for the runs of the list in its order until do returns false. Adjacent descriptors are one run. So
// logical blocks that are shorter than the unit of allocation free that unit also when they come one by one.
func (l List) Runs(do func(Extent) bool) {
	var run Extent
	for i := range len(l) / descriptorLen {
		next := l.at(i)
		if next.LBA == run.LBA+run.Blocks {
			run.Blocks += next.Blocks
			continue
		}
		if run.Blocks > 0 && !do(run) {
			return
		}
		run = next
	}
	if run.Blocks > 0 {
		do(run)
	}
}
