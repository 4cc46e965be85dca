package layout

// The CRC32 instruction takes three cycles, but a processor can start one or more in each. Independent blocks keep it
// busy, without the cost of combining the parts of one block as hash/crc32 does.

var interleaves = hasSSE42()

func hasSSE42() bool

// crcGroup computes the checksums of groupBlocks blocks. It requires interleaves.
//
//go:noescape
func crcGroup(blocks *[groupBlocks * BlockSize]byte, crcs *[groupBlocks]uint32)
