package imagefile

import "errors"

// The VHDX format is described in [MS-VHDX]. Numbers are little endian. The GUIDs are given as they are stored.
const (
	vhdxRegionTableAt = 192 << 10
	// vhdxEntriesMax bounds the entries of the region table and of the metadata table.
	vhdxEntriesMax = 2047

	vhdxBAT            = "\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08"
	vhdxMetadata       = "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e"
	vhdxFileParameters = "\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b"
	vhdxDiskSize       = "\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8"

	vhdxHasParent = 1 << 1
	// vhdxPresent is the state of a block whose data is in the file.
	vhdxPresent = 6
)

func inspectVHDX(in *inspector) {
	var batAt, batBytes, metadataAt uint64
	h := in.read(vhdxRegionTableAt, 16)
	for _, r := range in.table(vhdxRegionTableAt+16, min(uint64(le.Uint32(h[8:])), vhdxEntriesMax), 32) {
		at := le.Uint64(r[16:])
		length := uint64(le.Uint32(r[24:]))
		in.need(at, length)
		switch string(r[:16]) {
		case vhdxBAT:
			batAt, batBytes = at, length
		case vhdxMetadata:
			metadataAt = at
		}
	}
	var block, disk uint64
	h = in.read(metadataAt, 32)
	for _, item := range in.table(metadataAt+32, min(uint64(le.Uint16(h[10:])), vhdxEntriesMax), 32) {
		switch at := metadataAt + uint64(le.Uint32(item[16:])); string(item[:16]) {
		case vhdxFileParameters:
			b := in.read(at, 8)
			block = uint64(le.Uint32(b))
			if le.Uint32(b[4:])&vhdxHasParent != 0 {
				in.fail(errors.New("is a differencing disk, which needs its parent: merge it first (Merge-VHD)"))
			}
		case vhdxDiskSize:
			disk = le.Uint64(in.read(at, 8))
		}
	}
	if block == 0 || batAt == 0 {
		in.damaged("invalid region table or metadata")
		return
	}
	// The entry of a sector bitmap follows the blocks of each 2^23 sectors. qemu-img only reads images with sectors of 512 bytes.
	period := (sector<<23)/block + 1
	for i, e := range in.table(batAt, batBytes/8, 8) {
		if entry := le.Uint64(e); entry&7 == vhdxPresent && i%period != period-1 {
			in.need(entry&^(1<<20-1), part(i-i/period, block, disk))
		}
	}
}
