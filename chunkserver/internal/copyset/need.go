package copyset

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Need returns the most disk space that applying the command allocates, in bytes. The store is copy-on-write, so an
// overwrite needs as much as a first write.
func (c *Command) Need() int64 {
	switch c.Op {
	case OpWrite, OpCompareAndWrite, OpFill:
		return touched(c.Offset, c.Length)
	case OpSupply:
		return int64(len(c.Payload))
	case OpWriteZeroes: // whole blocks are deallocated
		return touched(c.Offset, c.Length) - int64(WholeBlocks(c.Offset, c.Length))*layout.BlockSize
	}
	return 0
}

// PayloadNeed is like Command.Need for an encoded command, but counts only data that the entry itself carries.
func PayloadNeed(data []byte) int64 {
	if n := needOf(data, OpSupply); n > 0 {
		return min(n, int64(binary.LittleEndian.Uint32(data[92:]))) // zeroes have no payload
	}
	return needOf(data, OpWrite) + needOf(data, OpCompareAndWrite)
}

// FillNeed is like PayloadNeed for a fill, which copies its data when it is applied.
func FillNeed(data []byte) int64 { return needOf(data, OpFill) }

// needOf returns the size of the blocks that an encoded command touches, or 0 if it is not of the given kind.
func needOf(data []byte, op Op) int64 {
	if len(data) < commandHeader || data[0] != commandVersion || Op(data[1]) != op {
		return 0
	}
	return touched(binary.LittleEndian.Uint32(data[64:]), binary.LittleEndian.Uint32(data[68:]))
}

// touched returns the size of the blocks that overlap a range, in bytes.
func touched(offset, length uint32) int64 {
	return (int64(offset%layout.BlockSize) + int64(length) + layout.BlockSize - 1) / layout.BlockSize * layout.BlockSize
}
