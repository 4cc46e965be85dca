package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// unmap is UNMAP (SBC-3 5.28). All descriptors are checked before the first one is carried out. Unmapped ranges
// read as zeroes.
func unmap(ctx context.Context, a *attachment, c *Command) {
	n := int(c.u16(7))
	if n == 0 {
		return
	}
	p, ok := c.parameterList(n)
	if !ok {
		return
	}
	if n < unmapHeader {
		c.fail(sense.Data{Code: sense.ParameterListLengthError})
		return
	}
	list, limits := parseUnmapList(p), a.unit.Config().Limits
	at, code := list.check(limits.MaxUnmapDescriptors, uint64(limits.MaxUnmap)>>a.unit.Shift(), a.unit.Blocks())
	if code != sense.NoSense {
		c.refuse(code, sense.InData(at, -1))
		return
	}
	list.runs(func(e extent) bool {
		if err := a.deallocate(ctx, a.offset(e), a.bytes(e)); err != nil {
			c.failBackend(ctx, err, true)
			return false
		}
		return true
	})
}

// Lengths in the parameter list, in bytes.
const (
	unmapHeader           = 8
	unmapDescriptorLength = 16
)

// unmapList is the whole block descriptors of UNMAP's parameter list (SBC-3 5.28.2):
//
//	0 UNMAP DATA LENGTH(2)  2 BLOCK DESCRIPTOR DATA LENGTH(2)  4 reserved(4)  8 { LBA(8) BLOCKS(4) reserved(4) }...
type unmapList []byte

// parseUnmapList takes the descriptors from a parameter list of at least Header bytes. An incomplete one at
// the end is ignored, as the standard says.
func parseUnmapList(list []byte) unmapList {
	n := min(int(binary.BigEndian.Uint16(list[2:])), len(list)-unmapHeader)
	return unmapList(list[unmapHeader : unmapHeader+n-n%unmapDescriptorLength])
}

func (l unmapList) at(i int) extent {
	d := l[i*unmapDescriptorLength:]
	return extent{lba: binary.BigEndian.Uint64(d), blocks: uint64(binary.BigEndian.Uint32(d[8:]))}
}

// check judges all descriptors. most bounds the sum of their blocks, and capacity is that of the logical unit. For a
// wrong list it returns the sense code, and the byte of the parameter list where the wrong field begins.
func (l unmapList) check(descriptors int, most, capacity uint64) (at int, code sense.Code) {
	count := len(l) / unmapDescriptorLength
	if count > descriptors {
		return 2, sense.InvalidFieldInParameters
	}
	var total uint64
	for i := range count {
		e, at := l.at(i), unmapHeader+i*unmapDescriptorLength
		if e.lba > capacity || e.blocks > capacity-e.lba {
			return at, sense.LBAOutOfRange
		}
		if total += e.blocks; total > most {
			return at + 8, sense.InvalidFieldInParameters
		}
	}
	return 0, sense.NoSense
}

// runs calls do for the runs of the list in its order until do returns false. Adjacent descriptors are one run. So
// logical blocks that are shorter than the unit of allocation free that unit also when they come one by one.
func (l unmapList) runs(do func(extent) bool) {
	var run extent
	for i := range len(l) / unmapDescriptorLength {
		next := l.at(i)
		if next.lba == run.lba+run.blocks {
			run.blocks += next.blocks
			continue
		}
		if run.blocks > 0 && !do(run) {
			return
		}
		run = next
	}
	if run.blocks > 0 {
		do(run)
	}
}
