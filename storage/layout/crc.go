package layout

import "hash/crc32"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// CRC returns the CRC32C (Castagnoli) of p, the checksum that every block carries.
func CRC(p []byte) uint32 { return crc32.Checksum(p, castagnoli) }

// groupBlocks is the number of blocks whose checksums are computed together.
const groupBlocks = 8

// AppendCRCs appends to dst the CRC32C of each whole block in p, the first of which starts skip bytes into p.
func AppendCRCs(dst []uint32, p []byte, skip int) []uint32 {
	for ; interleaves && skip+groupBlocks*BlockSize <= len(p); skip += groupBlocks * BlockSize {
		var group [groupBlocks]uint32
		crcGroup((*[groupBlocks * BlockSize]byte)(p[skip:]), &group)
		dst = append(dst, group[:]...)
	}
	for ; skip+BlockSize <= len(p); skip += BlockSize {
		dst = append(dst, CRC(p[skip:skip+BlockSize]))
	}
	return dst
}

// VerifyBlocks checks the whole blocks in p against their CRC32C. It returns the index of the first mismatch, len(crcs)
// if the length of p does not match the number of checksums, and -1 if all blocks are intact.
func VerifyBlocks(p []byte, crcs []uint32) int {
	if len(p) != len(crcs)*BlockSize {
		return len(crcs)
	}
	var group [groupBlocks]uint32
	for at := 0; at < len(crcs); at += groupBlocks {
		end := min(at+groupBlocks, len(crcs))
		for i, crc := range AppendCRCs(group[:0], p[at*BlockSize:end*BlockSize], 0) {
			if crc != crcs[at+i] {
				return at + i
			}
		}
	}
	return -1
}

// JoinCRCs computes the CRC32C of consecutive blocks from their individual checksums, without reading the data.
func JoinCRCs(crcs []uint32) uint32 {
	var crc uint32
	for _, c := range crcs {
		crc = zeroes[0][byte(crc)] ^ zeroes[1][byte(crc>>8)] ^ zeroes[2][byte(crc>>16)] ^ zeroes[3][crc>>24] ^ c
	}
	return crc
}

// zeroes maps a checksum to the one after a block of zero bits. A CRC is linear, so this is the sum modulo 2 of the
// results for each of the four bytes.
var zeroes = zeroTables()

func zeroTables() *[4][256]uint32 {
	var bits [32]uint32 // the value of each bit after n zero bytes, initially one
	apply := func(v uint32) (sum uint32) {
		for i := 0; v != 0; i, v = i+1, v>>1 {
			sum ^= bits[i] & -(v & 1)
		}
		return sum
	}
	for i := range bits {
		v := uint32(1) << i
		bits[i] = castagnoli[byte(v)] ^ v>>8
	}
	for n := 1; n < BlockSize; n *= 2 {
		twice := bits
		for i := range twice {
			twice[i] = apply(bits[i])
		}
		bits = twice
	}
	t := new([4][256]uint32)
	for i := range t {
		for b := range t[i] {
			t[i][b] = apply(uint32(b) << (8 * i))
		}
	}
	return t
}
