// Package naa stores in the NAA designator of a volume that it announces the larger UNMAP limits.
//
// A host must see the same limits for as long as it knows a disk, and it knows the disk by its designator. The choice is
// therefore part of the designator, which every backup preserves: bytes 4 to 7 are the CRC32C of bytes 8 to 15. In the
// designators of old volumes all of them are random, so one in 2^32 has that checksum by chance. This is hidden state:
// see metaserver/DESIGN.md.
package naa

import (
	"encoding/binary"
	"hash/crc32"
)

// WithLargeUnmap returns a designator with the checksum. Its serial number, the last 8 bytes, is unchanged.
func WithLargeUnmap(id [16]byte) [16]byte {
	binary.BigEndian.PutUint32(id[4:], crc32.Checksum(id[8:], crc32.MakeTable(crc32.Castagnoli)))
	return id
}

// HasLargeUnmap reports whether a designator has the checksum.
func HasLargeUnmap(id [16]byte) bool { return id == WithLargeUnmap(id) }
