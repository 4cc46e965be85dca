package imagefile

import "errors"

// A VDI image has a header, a block map and the blocks. Numbers are little endian.
const (
	// vdiStatic is the last image type that has no parent.
	vdiStatic = 2
	// vdiZero and the value above it mark blocks that are not in the file.
	vdiZero = 1<<32 - 2
)

func inspectVDI(in *inspector) {
	h := in.read(0, sector)
	if le.Uint32(h[0x4c:]) > vdiStatic {
		in.fail(errors.New("is a differencing disk, which needs its parent: merge it first (VBoxManage clonemedium)"))
	}
	mapAt := uint64(le.Uint32(h[0x154:]))
	dataAt := uint64(le.Uint32(h[0x158:]))
	in.disk = le.Uint64(h[0x170:])
	block := uint64(le.Uint32(h[0x178:]))
	extra := le.Uint32(h[0x17c:])
	blocks := uint64(le.Uint32(h[0x180:]))
	if extra != 0 { // qemu-img ignores the field, and would read from wrong offsets
		in.fail(errors.New("has extra data in its blocks: convert it first (VBoxManage clonemedium --format RAW FILE disk.raw)"))
	}
	for i, e := range in.table(mapAt, blocks, 4) {
		if index := uint64(le.Uint32(e)); index < vdiZero {
			in.need(dataAt+index*block, part(i, block, in.disk))
		}
	}
}
