package image

import (
	"encoding/binary"
	"math"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// leavesFull is the length at which a frame of the kind KindLeaves is full, in bytes.
const leavesFull = 16 << 10

// The flags of a leaf in such a frame say which fields it has.
const (
	hasChunk = 1 << iota
	hasHistory
	hasShared
	hasZeroed
	hasKept
	allFlags = hasKept<<1 - 1
)

// appendOutLeaf appends a leaf to a frame of the kind KindLeaves. before is the previous one in the frame, or nil.
func appendOutLeaf(b []byte, l, before *outLeaf) []byte {
	flags := len(b)
	b = append(b, 0)
	put := func(flag byte, values ...uint64) {
		b[flags] |= flag
		for _, v := range values {
			b = binary.AppendUvarint(b, v)
		}
	}

	put(0, uint64(l.ID.Index), l.Leaf.Written)
	if before == nil || before.ID.Chunk != l.ID.Chunk {
		put(hasChunk, uint64(l.ID.Chunk.Volume), uint64(l.ID.Chunk.Index))
	}
	if l.ID.Version != 0 || l.Leaf.Born != 0 {
		put(hasHistory, l.ID.Version, l.Leaf.Born)
	}
	if shared := l.Leaf.Shared &^ l.kept; shared != 0 {
		put(hasShared, shared)
	}
	if l.Leaf.Zeroed != 0 {
		put(hasZeroed, l.Leaf.Zeroed)
	}
	if l.kept != 0 {
		put(hasKept, ^l.kept, uint64(l.sum))
	}
	return b
}

// leavesParser decodes the payload of a frame of the kind KindLeaves.
type leavesParser struct {
	rest []byte
	// chunk is that of the previous leaf.
	chunk   layout.ChunkID
	damaged bool
}

// next decodes a leaf, which has no blocks yet. rest must not be empty.
func (p *leavesParser) next() (outLeaf, error) {
	flags := p.rest[0]
	p.rest = p.rest[1:]
	l := outLeaf{Link: extent.Link{Leaf: extent.NewLeaf(0, 0)}}

	l.ID.Index = uint32(p.number(math.MaxUint32))
	l.Leaf.Written = p.number(math.MaxUint64)
	if flags&hasChunk != 0 {
		p.chunk.Volume = layout.VolumeID(p.number(math.MaxUint64))
		p.chunk.Index = uint32(p.number(math.MaxUint32))
	}
	l.ID.Chunk = p.chunk
	if flags&hasHistory != 0 {
		l.ID.Version = p.number(math.MaxUint64)
		l.Leaf.Born = p.number(math.MaxUint64)
	}
	if flags&hasShared != 0 {
		l.Leaf.Shared = p.number(math.MaxUint64)
	}
	if flags&hasZeroed != 0 {
		l.Leaf.Zeroed = p.number(math.MaxUint64)
	}
	if flags&hasKept != 0 {
		l.kept = ^p.number(math.MaxUint64)
		l.sum = uint32(p.number(math.MaxUint32))
	}

	if p.damaged || flags&^allFlags != 0 {
		return l, &Error{What: "a frame of leaves is damaged"}
	}
	return l, nil
}

// number decodes a number of at most the given value.
func (p *leavesParser) number(most uint64) uint64 {
	v, n := binary.Uvarint(p.rest)
	if n <= 0 || v > most {
		p.damaged = true
		return 0
	}
	p.rest = p.rest[n:]
	return v
}
