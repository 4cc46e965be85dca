package scsi

import (
	"context"
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// unmap is UNMAP (SBC-3 5.28). All descriptors are validated before the first one is executed. Unmapped ranges read as
// zeroes.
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
	list := parseUnmapList(p)
	limits := a.unit.Config().Limits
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

// parseUnmapList returns the descriptors of a parameter list of at least unmapHeader bytes. An incomplete one at the
// end is ignored, as the standard requires.
func parseUnmapList(list []byte) unmapList {
	n := min(int(binary.BigEndian.Uint16(list[2:])), len(list)-unmapHeader)
	return unmapList(list[unmapHeader : unmapHeader+n-n%unmapDescriptorLength])
}

func (l unmapList) at(i int) extent {
	d := l[i*unmapDescriptorLength:]
	return extent{lba: binary.BigEndian.Uint64(d), blocks: uint64(binary.BigEndian.Uint32(d[8:]))}
}

// check validates all descriptors. most limits the sum of their blocks, and capacity is that of the logical unit. For
// an invalid list it returns the sense code and the offset of the invalid field in the parameter list.
func (l unmapList) check(descriptors int, most, capacity uint64) (at int, code sense.Code) {
	count := len(l) / unmapDescriptorLength
	if count > descriptors {
		return 2, sense.InvalidFieldInParameters
	}
	var total uint64
	for i := range count {
		e := l.at(i)
		at := unmapHeader + i*unmapDescriptorLength
		if e.lba > capacity || e.blocks > capacity-e.lba {
			return at, sense.LBAOutOfRange
		}
		total += e.blocks
		if total > most {
			return at + 8, sense.InvalidFieldInParameters
		}
	}
	return 0, sense.NoSense
}

// runs calls do for each run of the list, in order, until do returns false. Adjacent descriptors are merged into one
// run, so that logical blocks smaller than the allocation unit free that unit even when they are listed one by one.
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
