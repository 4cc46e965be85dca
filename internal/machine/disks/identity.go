package disks

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// raidMagic begins the superblock of a member of a Linux software RAID.
const raidMagic = 0xa92b4efc

// identify returns the UUID of a disk that ashlar has completely formatted, or zero for any other device. It reads only the
// superblock or the LUKS header, because hosts choose the content of the file system, and can make it look like anything.
func identify(d blockdev.Device) (deviceContent, error) {
	start, err := readStart(d, headerBytes)
	if err != nil {
		return deviceContent{}, err
	}
	sb, isXFS := parseSuperblock(start)
	header := parseLUKSHeader(start)
	var c deviceContent
	switch {
	case isXFS && sb.label == diskLabel && !sb.inProgress:
		c.uuid = sb.uuid
	case !isXFS && header.finished > 0:
		c = header.content()
	default:
		return deviceContent{}, nil
	}
	if isRAIDMember(d, sb.size) {
		return c, unusable("assemble the RAID and specify its device, or "+useAnother, "is a member of a RAID that is not assembled")
	}
	return c, nil
}

// isRAIDMember reports whether a device has a RAID superblock outside the first dataSize bytes, which hosts can write. The members
// of such a mirror begin with the same bytes as the mirror itself.
func isRAIDMember(d blockdev.Device, dataSize int64) bool {
	f, err := openDevice(d, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // only read
	block := vfs.Aligned(vfs.DirectAlign)
	version090 := d.Size&^(64<<10-1) - 64<<10
	version10 := (d.Size - 8<<10) &^ (4<<10 - 1)
	for _, offset := range []int64{version090, version10} {
		if offset < dataSize {
			continue
		}
		_, err := f.ReadAt(block, offset)
		if err == nil && binary.LittleEndian.Uint32(block) == raidMagic {
			return true
		}
	}
	return false
}
