package extent

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// deltaVersion is the first byte of a delta. No version of a leaf may have this number.
const deltaVersion = 0x81

// The states of a block in a delta. The bits below them are the block's number.
const (
	deltaUnallocated = iota * LeafBlocks
	deltaZeroed
	deltaAllocated
)

// FewChanges reports whether a delta is much smaller than the leaf. Otherwise the whole leaf is the better choice,
// because a lookup need not search below it.
func (l *Leaf) FewChanges() bool {
	return 2*bits.OnesCount64(^l.Clean) < bits.OnesCount64(l.Allocated)
}

// AppendDelta appends the encoding of the blocks that are not Clean to b; see the package comment.
func (l *Leaf) AppendDelta(b []byte) []byte {
	b = append(b, deltaVersion)
	for m := ^l.Clean; m != 0; m &= m - 1 {
		switch i := bits.TrailingZeros64(m); {
		case l.Addr[i] != 0:
			b = binary.AppendUvarint(append(b, byte(deltaAllocated+i)), uint64(l.Addr[i]))
			b = binary.LittleEndian.AppendUint32(b, l.CRC[i])
		case l.Zeroed>>i&1 != 0:
			b = append(b, byte(deltaZeroed+i))
		default:
			b = append(b, byte(deltaUnallocated+i))
		}
	}
	return b
}

// isDelta reports whether a value of a leaf's key is a delta.
func isDelta(value []byte) bool { return len(value) > 0 && value[0] == deltaVersion }

// change is the new state of one block in a delta.
type change struct {
	block  uint32
	entry  Entry
	zeroed bool
}

// parseChange decodes the first change in b, which must not be empty, and returns its length, or 0 if it is damaged.
func parseChange(b []byte) (c change, n int) {
	c.block = uint32(b[0] % LeafBlocks)
	switch state := b[0] - b[0]%LeafBlocks; state {
	case deltaUnallocated, deltaZeroed:
		c.zeroed = state == deltaZeroed
		return c, 1
	case deltaAllocated:
		addr, k := binary.Uvarint(b[1:])
		if k <= 0 || addr == 0 || addr > addrMax || len(b) < 1+k+4 {
			return c, 0
		}
		c.entry = Entry{Addr: Addr(addr), CRC: binary.LittleEndian.Uint32(b[1+k:])}
		return c, 1 + k + 4
	}
	return c, 0
}

// Fold combines consecutive values of a leaf's key into one. The zero value has none.
//
// Folding cannot fail. A damaged value gives a result that Leaf.Parse rejects, however many deltas are folded into it
// later. The damage thus stays in its leaf, and stops neither a compaction nor a scan by fsck.
type Fold struct {
	// leaf is the newest value that is not a delta, if whole is set. changes are those of the deltas after it, oldest
	// first.
	leaf, changes []byte
	whole         bool
	out           []byte
}

// Reset removes all values and keeps the memory.
func (f *Fold) Reset() {
	f.changes = f.changes[:0]
	f.whole = false
}

// AddNewer adds a value that is newer than all others. It is copied.
func (f *Fold) AddNewer(value []byte) {
	if validDelta(value) {
		f.changes = append(f.changes, value[1:]...)
		return
	}
	f.Reset()
	f.setLeaf(value)
}

// AddOlder adds a value that is older than all others. It is copied.
func (f *Fold) AddOlder(value []byte) {
	switch {
	case f.whole:
	case validDelta(value):
		f.changes = slices.Insert(f.changes, 0, value[1:]...)
	default:
		f.setLeaf(value)
	}
}

func (f *Fold) setLeaf(value []byte) {
	f.leaf = append(f.leaf[:0], value...)
	f.whole = true
}

func validDelta(value []byte) bool {
	if !isDelta(value) {
		return false
	}
	for b := value[1:]; len(b) > 0; {
		_, n := parseChange(b)
		if n == 0 {
			return false
		}
		b = b[n:]
	}
	return true
}

// Result returns a leaf if one of the values was a leaf, and otherwise a delta. It is valid until f is used again.
func (f *Fold) Result() []byte {
	if !f.whole {
		return f.delta()
	}
	var l Leaf
	if l.Parse(f.leaf) != nil {
		return f.leaf
	}
	for b := f.changes; len(b) > 0; {
		c, n := parseChange(b)
		l.Set(c.block, c.entry)
		if c.zeroed {
			l.Zeroed |= 1 << c.block
		}
		b = b[n:]
	}
	f.out = l.AppendTo(f.out[:0])
	return f.out
}

// delta returns a delta with the last change of each block.
func (f *Fold) delta() []byte {
	var changed uint64
	var last [LeafBlocks]struct{ from, to uint32 }
	for at := 0; at < len(f.changes); {
		c, n := parseChange(f.changes[at:])
		changed |= 1 << c.block
		last[c.block].from, last[c.block].to = uint32(at), uint32(at+n)
		at += n
	}
	f.out = append(f.out[:0], deltaVersion)
	for ; changed != 0; changed &= changed - 1 {
		c := last[bits.TrailingZeros64(changed)]
		f.out = append(f.out, f.changes[c.from:c.to]...)
	}
	return f.out
}
