package repository

import (
	"math/bits"
	"slices"
)

// piece is a record from which an extent takes some of its blocks. Only format 2 has pieces.
type piece struct {
	pack *pack
	// stored has the blocks of the record, and used those that no later backup has replaced.
	stored, used        uint64
	offset, length, crc uint32
}

// used returns the blocks to take from a record.
func (e *extent) used() uint64 { return e.blocks &^ e.replaced }

// hashed reports whether the fingerprint describes the content. Otherwise it must not be compared.
func (e *extent) hashed() bool { return e.hash != fingerprint{}.hash }

// comparable reports whether data in some blocks can turn out to be equal to a part of e, which may be nil.
func (e *extent) comparable(blocks uint64) bool {
	if e != nil && e.hashed() && e.blocks&^blocks == 0 {
		return true
	}
	return slices.ContainsFunc(e.asPieces(), func(p piece) bool { return p.pack.Hashes != 0 && p.used&blocks != 0 })
}

// asPieces returns the pieces of an extent, which may be nil or have a single record. The caller must not modify them.
func (e *extent) asPieces() []piece {
	switch {
	case e == nil:
		return nil
	case e.pack == nil:
		return e.pieces
	}
	return []piece{{e.pack, e.blocks, e.blocks, uint32(e.offset), uint32(e.length), e.crc}}
}

// patched returns an extent that has the blocks of e that are in keep, and further pieces. e and the result are nil if
// they have no blocks.
func (e *extent) patched(number int, keep uint64, more ...piece) *extent {
	if len(more) == 0 && (e == nil || e.blocks&^keep == 0) {
		return e
	}
	old := e.asPieces()
	next := &extent{number: number, pieces: make([]piece, 0, len(old)+len(more))}
	for _, p := range old {
		p.used &= keep
		if p.used != 0 {
			next.pieces = append(next.pieces, p)
		}
	}
	next.pieces = append(next.pieces, more...)
	for _, p := range next.pieces {
		next.blocks |= p.used
	}
	if next.blocks == 0 {
		return nil
	}
	return next
}

// blocksNotIn returns the blocks of e that old is not known to have. Both may be nil.
func (e *extent) blocksNotIn(old *extent) uint64 {
	if e == nil || e == old {
		return 0
	}
	if old != nil && e.hashed() && e.fingerprint == old.fingerprint {
		return 0
	}
	blocks := e.blocks
	others := old.asPieces()
	for _, p := range e.asPieces() {
		for _, q := range others {
			if both := p.used & q.used; both != 0 && p.offset == q.offset && p.pack.Name == q.pack.Name {
				blocks &^= both
			}
		}
	}
	return blocks
}

// missingIn returns the parts of the extents of x that have is not known to have.
func (x *index) missingIn(have *index) []*extent {
	var list []*extent
	for n, e := range x {
		if blocks := e.blocksNotIn(have[n]); blocks != 0 {
			list = append(list, e.patched(n, blocks))
		}
	}
	return list
}

// records returns the records that extents consist of, each as an extent without pieces.
func records(extents []*extent) []*extent {
	list := make([]*extent, 0, len(extents))
	for _, e := range extents {
		if e.pack != nil {
			list = append(list, e)
		}
		for _, p := range e.pieces {
			list = append(list, &extent{
				fingerprint: fingerprint{blocks: p.stored, crc: p.crc}, number: e.number,
				pack: p.pack, offset: int(p.offset), length: int(p.length), replaced: p.stored &^ p.used,
			})
		}
	}
	return list
}

// usedBytes returns the share of the record's length that falls on the used blocks.
func (p piece) usedBytes() int64 {
	return int64(p.length) * int64(bits.OnesCount64(p.used)) / int64(bits.OnesCount64(p.stored))
}
