package layout

import "math/bits"

// A lost base stands for data that a salvage could not recover: every block that is inherited from it is unreadable. It
// ends at the size that the volume had, so that space which is added later reads as zeroes. Copysets do not know the
// size or the geometry of a volume, so the base holds both:
//
//	Version   the size, in blocks
//	Volume    0xff  flags:1  zero:3  stripe count:1  log2 of the blocks of a chunk:1  log2 of the blocks of a stripe unit:1
//
// The fields of Volume are in bytes, most significant first. The flags are 1 in the base of a lost version, and 2 in an
// unfilled base.
const (
	lostMark     = 0xff << 56
	lostVersion  = 1 << 48
	lostUnfilled = 2 << 48
	lostFlags    = lostVersion | lostUnfilled
	lostFields   = 1<<24 - 1
	// lostChunkBitsMax is log2 of the blocks of the largest chunk, which has 1 GiB.
	lostChunkBitsMax = 18
)

// LostBase returns the base in which all blocks of m are lost. The chunk size must be a power of two, and the stripe
// count below 256.
func LostBase(m *Map) Base {
	chunk := bits.TrailingZeros32(m.ChunkSize / BlockSize)
	unit := bits.TrailingZeros32(m.StripeUnit / BlockSize)
	return Base{
		Volume:  lostMark | VolumeID(m.StripeCount)<<16 | VolumeID(chunk)<<8 | VolumeID(unit),
		Version: uint64(m.Size+BlockSize-1) / BlockSize,
	}
}

// LostVersionBase is like LostBase, for a version of which a copyset has nothing: it has no blocks of its own.
func LostVersionBase(m *Map) Base {
	b := LostBase(m)
	b.Volume |= lostVersion
	return b
}

// UnfilledBase is like LostBase, for a fill: a worker can still supply the blocks. Only a volume's content has such a base.
func UnfilledBase(m *Map) Base {
	b := LostBase(m)
	b.Volume |= lostUnfilled
	return b
}

// geometry returns the stripe count of a lost base, and log2 of the blocks of a chunk and of a stripe unit.
func (b Base) geometry() (count uint64, chunk, unit uint8) {
	return uint64(uint8(b.Volume >> 16)), uint8(b.Volume >> 8), uint8(b.Volume)
}

// Lost reports whether b is a lost base. It names no version, and has no base itself.
func (b Base) Lost() bool {
	count, chunk, unit := b.geometry()
	marked := b.Volume&^(lostFlags|lostFields) == lostMark && b.Volume&lostFlags != lostFlags
	return b.Is() && marked && count > 0 && unit <= chunk && chunk <= lostChunkBitsMax
}

// OfLostVersion reports whether b is a result of LostVersionBase.
func (b Base) OfLostVersion() bool { return b.Lost() && b.Volume&lostVersion != 0 }

// Unfilled reports whether b is a result of UnfilledBase. It is then also a lost base.
func (b Base) Unfilled() bool { return b.Volume&lostUnfilled != 0 && b.Lost() }

// OfVersion returns the base of a version that is taken of a content with the base b. Its unfilled blocks are lost.
func (b Base) OfVersion() Base {
	if b.Unfilled() {
		return b.Loss()
	}
	return b
}

// Loss returns a lost base without its flags, and the zero Base for any other.
func (b Base) Loss() Base {
	if !b.Lost() {
		return Base{}
	}
	b.Volume &^= lostFlags
	return b
}

// Before reports whether version n may have b as its base. This order keeps chains of bases free of loops.
func (b Base) Before(n uint64) bool { return b.Version < n || b.Lost() }

// LostChunks returns the number of chunks that a lost base covers, in whole stripes. It is 0 for any other base.
func (b Base) LostChunks() uint32 {
	if !b.Lost() {
		return 0
	}
	count, chunk, _ := b.geometry()
	return uint32(min(((b.Version-1)/(count<<chunk)+1)*count, 1<<32-1))
}

// LostBlocks returns the number of blocks at the start of a chunk that a lost base covers. It is 0 for any other base.
func (b Base) LostBlocks(index uint32) uint32 {
	if index >= b.LostChunks() {
		return 0
	}
	count, chunk, unit := b.geometry()
	left := min(b.Version-uint64(index)/count*count<<chunk, count<<chunk) // of the chunk's stripe
	row := count << unit
	start := uint64(index) % count << unit
	return uint32(left/row<<unit + min(max(left%row, start)-start, 1<<unit))
}
