package repository

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
)

const (
	// wholeExtent takes the place of the number of pieces in an entry that has one record and a hash.
	wholeExtent = 255
	// A mask is a byte with the number of its only block, or one of these.
	maskNone, maskAll, maskFollows = 64, 65, 66
)

func appendMask(dst []byte, blocks uint64) []byte {
	switch bits.OnesCount64(blocks) {
	case 0:
		return append(dst, maskNone)
	case 1:
		return append(dst, byte(bits.TrailingZeros64(blocks)))
	case extentBlocks:
		return append(dst, maskAll)
	}
	return binary.LittleEndian.AppendUint64(append(dst, maskFollows), blocks)
}

// encodeLayer returns the pack table and the entries of format 2 for the covered blocks.
func (x *index) encodeLayer(covers *cover) (packs []*pack, entries []byte) {
	numbers := map[*pack]int{}
	appendPiece := func(p piece) {
		if _, ok := numbers[p.pack]; !ok {
			numbers[p.pack] = len(packs)
			packs = append(packs, p.pack)
		}
		for _, field := range [...]uint32{uint32(numbers[p.pack]), p.offset, p.length} {
			entries = binary.AppendUvarint(entries, uint64(field))
		}
		entries = appendMask(entries, p.stored)
		entries = appendMask(entries, p.stored&^p.used)
		entries = binary.LittleEndian.AppendUint32(entries, p.crc)
	}
	next := 0
	for n, blocks := range covers {
		if blocks == 0 {
			continue
		}
		entries = binary.AppendUvarint(entries, uint64(n-next))
		next = n + 1
		if e := x[n]; e != nil && e.hashed() && blocks == allBlocks {
			entries = append(entries, wholeExtent)
			appendPiece(e.asPieces()[0])
			entries = append(entries, e.hash[:]...)
			continue
		}
		pieces := x[n].patched(n, blocks).asPieces()
		entries = append(entries, byte(len(pieces)))
		for _, p := range pieces {
			appendPiece(p)
			blocks &^= p.used
		}
		entries = appendMask(entries, blocks)
	}
	return packs, entries
}

// entryReader reads the entries of format 2. After a failure, invalid is set and the values are arbitrary.
type entryReader struct {
	rest    []byte
	packs   []*pack
	invalid bool
}

func (d *entryReader) require(condition bool) { d.invalid = d.invalid || !condition }

func (d *entryReader) bytes(n int) []byte {
	if len(d.rest) < n {
		d.invalid = true
		return zeroBlock[:n]
	}
	field := d.rest[:n]
	d.rest = d.rest[n:]
	return field
}

// number reads a number that is lower than limit.
func (d *entryReader) number(limit int) int {
	value, n := binary.Uvarint(d.rest)
	if n <= 0 || value >= uint64(limit) {
		d.invalid = true
		return 0
	}
	d.rest = d.rest[n:]
	return int(value)
}

func (d *entryReader) mask() uint64 {
	switch first := d.bytes(1)[0]; first {
	case maskNone:
		return 0
	case maskAll:
		return allBlocks
	case maskFollows:
		return binary.LittleEndian.Uint64(d.bytes(8))
	default:
		d.require(first < extentBlocks)
		return 1 << first
	}
}

func (d *entryReader) piece() (p piece) {
	number := d.number(len(d.packs))
	p.offset = uint32(d.number(packMax))
	p.length = uint32(d.number(packMax))
	p.stored = d.mask()
	p.used = p.stored &^ d.mask()
	p.crc = binary.LittleEndian.Uint32(d.bytes(4))
	if !d.invalid {
		p.pack = d.packs[number]
		d.require(p.used != 0 && p.pack.holds(int(p.offset), int(p.length), p.stored))
	}
	return p
}

// applyLayer changes x as the entries of format 2 say, and returns the blocks that they cover.
func (x *index) applyLayer(o *indexObject) (*cover, error) {
	covers := new(cover)
	d := &entryReader{rest: o.entries, packs: o.Packs}
	var pieces []piece
	for n := 0; len(d.rest) > 0; n++ {
		n += d.number(sliceExtents - n)
		count := d.bytes(1)[0]
		if d.invalid {
			break
		}
		if count == wholeExtent {
			p := d.piece()
			d.require(p.used == p.stored)
			content := fingerprint{p.stored, p.crc, [sha256.Size]byte(d.bytes(sha256.Size))}
			x[n] = &extent{fingerprint: content, number: n, pack: p.pack, offset: int(p.offset), length: int(p.length)}
			covers[n] = allBlocks
			continue
		}
		pieces = pieces[:0]
		for range count {
			p := d.piece()
			d.require(covers[n]&p.used == 0)
			covers[n] |= p.used
			pieces = append(pieces, p)
		}
		covers[n] |= d.mask()
		x[n] = x[n].patched(n, ^covers[n], pieces...)
	}
	if d.invalid {
		return nil, damaged(o.ref.Index, "an entry of its extent table is not valid")
	}
	return covers, nil
}
