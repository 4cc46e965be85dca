package extent

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// The first byte of a delta, without and with Leaf.Written. No version of a leaf may have these numbers.
const (
	deltaVersion = 0x81
	deltaWritten = 0x82
)

// The states of a block in a delta. The bits below them are the block's number.
const (
	deltaUnallocated = iota * LeafBlocks
	deltaZeroed
	deltaAllocated
	deltaDated
)

// FewChanges reports whether a delta is much smaller than the leaf. Otherwise the whole leaf is the better choice,
// because a lookup need not search below it.
func (l *Leaf) FewChanges() bool {
	return 2*bits.OnesCount64(^l.Clean) < bits.OnesCount64(l.Allocated)
}

// AppendDelta appends the encoding of the blocks that are not Clean to b; see the package comment.
func (l *Leaf) AppendDelta(b []byte) []byte {
	b = appendDeltaHeader(b, l.Written)
	for m := ^l.Clean; m != 0; m &= m - 1 {
		switch i := bits.TrailingZeros64(m); {
		case l.Dated>>i&1 != 0:
			b = binary.AppendUvarint(append(b, byte(deltaDated+i)), uint64(l.Addr[i]))
			b = binary.LittleEndian.AppendUint32(b, l.CRC[i])
			b = binary.LittleEndian.AppendUint32(b, l.Dates[i])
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

func appendDeltaHeader(b []byte, written uint64) []byte {
	if written == 0 {
		return append(b, deltaVersion)
	}
	return binary.AppendUvarint(append(b, deltaWritten), written)
}

// isDelta reports whether a value of a leaf's key is a delta.
func isDelta(value []byte) bool {
	return len(value) > 0 && (value[0] == deltaVersion || value[0] == deltaWritten)
}

// change is the new state of one block in a delta.
type change struct {
	block  uint32
	entry  Entry
	zeroed bool
	dated  bool
	date   uint32
}

// parseChange decodes the first change in b, which must not be empty, and returns its length, or 0 if it is damaged.
func parseChange(b []byte) (c change, n int) {
	c.block = uint32(b[0] % LeafBlocks)
	state := b[0] - b[0]%LeafBlocks
	if state == deltaUnallocated || state == deltaZeroed {
		c.zeroed = state == deltaZeroed
		return c, 1
	}

	addr, k := binary.Uvarint(b[1:])
	c.dated = state == deltaDated
	n = 1 + k + 4
	if c.dated {
		n += 4
	}
	if k <= 0 || addr == 0 || addr > addrMax || len(b) < n {
		return c, 0
	}
	c.entry = Entry{Addr: Addr(addr), CRC: binary.LittleEndian.Uint32(b[1+k:])}
	if c.dated {
		c.date = binary.LittleEndian.Uint32(b[n-4:])
	}
	return c, n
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
	// written is the highest Leaf.Written of these deltas.
	written uint64
	out     []byte
}

// Reset removes all values and keeps the memory.
func (f *Fold) Reset() {
	f.changes = f.changes[:0]
	f.whole = false
	f.written = 0
}

// AddNewer adds a value that is newer than all others. It is copied.
func (f *Fold) AddNewer(value []byte) {
	if written, changes, ok := parseDelta(value); ok {
		f.changes = append(f.changes, changes...)
		f.written = max(f.written, written)
		return
	}
	f.Reset()
	f.setLeaf(value)
}

// AddOlder adds a value that is older than all others. It is copied.
func (f *Fold) AddOlder(value []byte) {
	if f.whole {
		return
	}
	if written, changes, ok := parseDelta(value); ok {
		f.changes = slices.Insert(f.changes, 0, changes...)
		f.written = max(f.written, written)
		return
	}
	f.setLeaf(value)
}

func (f *Fold) setLeaf(value []byte) {
	f.leaf = append(f.leaf[:0], value...)
	f.whole = true
}

// parseDelta splits a value into its Leaf.Written and its changes. It returns false unless it is a valid delta.
func parseDelta(value []byte) (written uint64, changes []byte, ok bool) {
	if !isDelta(value) {
		return 0, nil, false
	}
	changes = value[1:]
	if value[0] == deltaWritten {
		var n int
		written, n = binary.Uvarint(changes)
		if n <= 0 || written == 0 {
			return 0, nil, false
		}
		changes = changes[n:]
	}
	for b := changes; len(b) > 0; {
		_, n := parseChange(b)
		if n == 0 {
			return 0, nil, false
		}
		b = b[n:]
	}
	return written, changes, true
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
	l.Written = max(l.Written, f.written)
	for b := f.changes; len(b) > 0; {
		c, n := parseChange(b)
		l.Set(c.block, c.entry)
		switch {
		case c.zeroed:
			l.Zeroed |= 1 << c.block
		case c.dated:
			l.SetDate(c.block, uint64(c.date))
		case c.entry.Addr != 0:
			l.Undated = l.Written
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
	f.out = appendDeltaHeader(f.out[:0], f.written)
	for ; changed != 0; changed &= changed - 1 {
		c := last[bits.TrailingZeros64(changed)]
		f.out = append(f.out, f.changes[c.from:c.to]...)
	}
	return f.out
}
