package image

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// rangeLen is the length of an encoded Range, in bytes.
	rangeLen = 32
	// HaveMax is the maximum length of an encoded Have: the ranges of a staging, and one for the old content.
	HaveMax = (rangesMax + 1) * rangeLen
)

// lastPlace is after all places that can exist.
var lastPlace = extent.LeafID{Chunk: layout.ChunkID{Volume: math.MaxUint64, Index: math.MaxUint32}, Index: math.MaxUint32}

// Range is a range of places that a receiver has as of one log entry. It begins where the previous one ends.
type Range struct {
	// End is the first place after the range.
	End         extent.LeafID
	Index, Term uint64
}

// Have is what a receiver has, in the order of places. It has nothing after the last range.
type Have []Range

// With returns h followed by a range of all other places, as of the given entry.
func (h Have) With(index, term uint64) Have {
	return append(slices.Clone(h), Range{End: lastPlace, Index: index, Term: term})
}

// at returns the range that has a place, or a zero one.
func (h Have) at(place extent.LeafID) Range {
	for _, r := range h {
		if place.Compare(r.End) < 0 {
			return r
		}
	}
	return Range{}
}

// under returns h with the places before r.End replaced by r.
func (h Have) under(r Range) Have {
	rest := slices.DeleteFunc(slices.Clone(h), func(o Range) bool { return o.End.Compare(r.End) <= 0 })
	return slices.Insert(rest, 0, r)
}

// AppendTo appends the encoding to b; see the package comment.
func (h Have) AppendTo(b []byte) []byte {
	le := binary.LittleEndian
	for _, r := range h {
		b = le.AppendUint64(b, uint64(r.End.Chunk.Volume))
		b = le.AppendUint32(b, r.End.Chunk.Index)
		b = le.AppendUint32(b, r.End.Index)
		b = le.AppendUint64(b, r.Index)
		b = le.AppendUint64(b, r.Term)
	}
	return b
}

// parseHave decodes a Have. The result is not nil.
func parseHave(b []byte) (Have, error) {
	if len(b)%rangeLen != 0 {
		return nil, &Error{What: "the receiver's list of ranges has the wrong length"}
	}
	le := binary.LittleEndian
	h := Have{}
	for p := range slices.Chunk(b, rangeLen) {
		chunk := layout.ChunkID{Volume: layout.VolumeID(le.Uint64(p)), Index: le.Uint32(p[8:])}
		h = append(h, Range{End: extent.LeafID{Chunk: chunk, Index: le.Uint32(p[12:])}, Index: le.Uint64(p[16:]), Term: le.Uint64(p[24:])})
	}
	return h, nil
}
