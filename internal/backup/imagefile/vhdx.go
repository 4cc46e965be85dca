package imagefile

import (
	"errors"
	"iter"
)

// The VHDX format is described in [MS-VHDX]. Numbers are little endian. The GUIDs are given as they are stored.
const (
	vhdxRegionTableAt = 192 << 10
	// vhdxEntriesMax bounds the entries of the region table and of the metadata table.
	vhdxEntriesMax = 2047

	vhdxBAT            = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadata       = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
	vhdxFileParameters = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxDiskSize       = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"
	vhdxSectorSize     = "\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f"

	vhdxHasParent = 1 << 1
	// vhdxPresent is the state of a block whose data is in the file.
	vhdxPresent = 6
	// An entry of the block table has the state of a block, and its offset in the file.
	vhdxStateMask, vhdxOffsetMask = 7, ^uint64(1<<20 - 1)
)

// vhdx has the place of the block table, and the sizes of the disk, a block and a logical sector, all in bytes.
type vhdx struct {
	batAt, batBytes     uint64
	disk, block, sector uint64
}

func readVHDX(in *inspector) (v vhdx) {
	var metadataAt uint64
	h := in.read(vhdxRegionTableAt, 16)
	for _, r := range in.table(vhdxRegionTableAt+16, min(uint64(le.Uint32(h[8:])), vhdxEntriesMax), 32) {
		at := le.Uint64(r[16:])
		length := uint64(le.Uint32(r[24:]))
		in.need(at, length)
		switch string(r[:16]) {
		case vhdxBAT:
			v.batAt = at
			v.batBytes = length
		case vhdxMetadata:
			metadataAt = at
		}
	}
	h = in.read(metadataAt, 32)
	for _, item := range in.table(metadataAt+32, min(uint64(le.Uint16(h[10:])), vhdxEntriesMax), 32) {
		switch at := metadataAt + uint64(le.Uint32(item[16:])); string(item[:16]) {
		case vhdxFileParameters:
			b := in.read(at, 8)
			v.block = uint64(le.Uint32(b))
			if le.Uint32(b[4:])&vhdxHasParent != 0 {
				in.fail(errors.New("is a differencing disk, which needs its parent: merge it first (Merge-VHD)"))
			}
		case vhdxDiskSize:
			v.disk = le.Uint64(in.read(at, 8))
		case vhdxSectorSize:
			v.sector = uint64(le.Uint32(in.read(at, 4)))
		}
	}
	if v.block == 0 || v.batAt == 0 || v.sector != sector && v.sector != vhdxLargeSector {
		in.damaged("invalid region table or metadata")
	}
	return v
}

// blocksPerBitmap returns the number of blocks in 2^23 sectors. In the table, the entry of a sector bitmap follows them.
func (v vhdx) blocksPerBitmap() uint64 { return (v.sector << 23) / v.block }

// blocks yields the index and the entry of each block in the table, until the first error.
func (v vhdx) blocks(in *inspector) iter.Seq2[uint64, uint64] {
	return func(yield func(index, entry uint64) bool) {
		for i, e := range in.table(v.batAt, v.batBytes/8, 8) {
			period := v.blocksPerBitmap() + 1
			if i%period != period-1 && !yield(i-i/period, le.Uint64(e)) {
				return
			}
		}
	}
}

func inspectVHDX(in *inspector) {
	v := readVHDX(in)
	in.disk = v.disk
	in.largeSectors = v.sector == vhdxLargeSector
	for index, entry := range v.blocks(in) {
		if entry&vhdxStateMask == vhdxPresent {
			in.need(entry&vhdxOffsetMask, part(index, v.block, v.disk))
		}
	}
}
