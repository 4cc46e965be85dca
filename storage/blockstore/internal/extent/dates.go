package extent

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
)

// The date of a block is the raft index of the entry that last wrote it. Two replicas have the same version of a block if
// neither has a later date than the other's applied index. Equal checksums cannot show that.
//
// Invariant: LastWrite never returns an index before the block's last write. Moving or repairing a block keeps its date.

// SetDate records that the entry at index has written block i. The index must not be above Written.
func (l *Leaf) SetDate(i uint32, index uint64) {
	l.Dated |= 1 << i
	l.Dates[i] = uint32(index)
}

// LastWrite returns the index of the entry that last wrote the allocated block i. If the block has no date, the result is an
// upper bound, and exact is false. horizon is that of the copyset's record.
func (l *Leaf) LastWrite(i uint32, horizon uint64) (index uint64, exact bool) {
	if l.Dated>>i&1 == 0 {
		return cmp.Or(l.Undated, horizon), false
	}
	return l.Written - uint64(l.age(int(i))), true
}

// age returns the number of entries between the date of block i and Written, modulo 2³². A longer time thus gives a date
// that is too late, which the invariant allows.
func (l *Leaf) age(i int) uint32 { return uint32(l.Written) - l.Dates[i] }

// appendDates appends the dates to b; see the package comment.
func (l *Leaf) appendDates(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, l.Dated)
	b = binary.AppendUvarint(b, l.Undated)
	for m := l.Dated; m != 0; {
		age := l.age(bits.TrailingZeros64(m))
		more := uint64(0)
		for m &= m - 1; m != 0 && l.age(bits.TrailingZeros64(m)) == age; m &= m - 1 {
			more++
		}
		b = binary.AppendUvarint(b, uint64(age)*LeafBlocks+more)
	}
	return b
}

// parseDates decodes the dates, and returns the rest.
func (l *Leaf) parseDates(b []byte) ([]byte, error) {
	damaged := func() ([]byte, error) { return nil, &CorruptError{What: "leaf: the dates of its blocks are damaged"} }
	if len(b) < 8 {
		return damaged()
	}
	l.Dated = binary.LittleEndian.Uint64(b)
	undated, n := binary.Uvarint(b[8:])
	if n <= 0 || l.Dated == 0 || l.Dated&^l.Allocated != 0 {
		return damaged()
	}
	l.Undated = undated
	b = b[8+n:]

	for m := l.Dated; m != 0; {
		group, n := binary.Uvarint(b)
		age, blocks := group/LeafBlocks, int(group%LeafBlocks)+1
		if n <= 0 || age > math.MaxUint32 || age >= l.Written || blocks > bits.OnesCount64(m) {
			return damaged()
		}
		b = b[n:]
		for range blocks {
			l.Dates[bits.TrailingZeros64(m)] = uint32(l.Written - age)
			m &= m - 1
		}
	}
	return b, nil
}
