//go:build !amd64

package layout

const interleaves = false

func crcGroup(*[groupBlocks * BlockSize]byte, *[groupBlocks]uint32) { panic("layout: not reached") }
