package imagefile

import "errors"

// Each VHD ends with a footer of one sector. A fixed VHD is the raw disk and that footer; the other types also begin with a copy of
// it. Numbers are big endian.
const (
	vhdMagic                  = "conectix"
	vhdSizeAt, vhdTypeAt      = 48, 60
	vhdFixed, vhdDifferencing = 2, 4
)

// isFixedFooter reports whether a sector is the footer of a fixed VHD whose disk has this size.
func isFixedFooter(b []byte, disk int64) bool {
	return len(b) == sector && has(b, 0, vhdMagic) && be.Uint32(b[vhdTypeAt:]) == vhdFixed && be.Uint64(b[vhdSizeAt:]) == uint64(disk)
}

// isFixedVHD reports whether the innermost layer is a file with a fixed VHD.
func (im *Image) isFixedVHD() bool {
	if im.file == nil || im.Size <= sector {
		return false
	}
	b := make([]byte, sector)
	_, err := im.file.ReadAt(b, im.Size-sector)
	return err == nil && isFixedFooter(b, im.Size-sector)
}

func inspectVHD(in *inspector) {
	h := in.read(0, sector)
	if be.Uint32(h[vhdTypeAt:]) == vhdDifferencing { // qemu-img would read zeroes instead of the parent
		in.fail(errors.New("is a differencing disk, which needs its parent: merge it first (Merge-VHD, or VBoxManage clonemedium)"))
	}
	in.disk = be.Uint64(h[vhdSizeAt:])
	dynamic := in.read(be.Uint64(h[16:]), sector)
	tableAt := be.Uint64(dynamic[16:])
	entries := uint64(be.Uint32(dynamic[28:]))
	block := uint64(be.Uint32(dynamic[32:]))
	bitmap := ceilDiv(block/sector, 8*sector) * sector
	for i, e := range in.table(tableAt, entries, 4) {
		if at := be.Uint32(e); at != 1<<32-1 {
			in.need(uint64(at)*sector, bitmap+part(i, block, in.disk))
		}
	}
}
