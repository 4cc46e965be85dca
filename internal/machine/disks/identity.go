package disks

import (
	"context"
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// raidBytes covers the places at the end of a device where udev looks for the metadata of a RAID, in any format.
const raidBytes = 2 << 20

// signatureMin is the length of the shortest RAID signature that counts. The end of an encrypted disk is random, and one in 65,536
// has the two bytes by which wipefs knows JMicron's format.
const signatureMin = 4

// identify is readIdentity, but also returns an error for a disk that is one member of a RAID.
func identify(ctx context.Context, d blockdev.Device) (deviceContent, error) {
	c, dataSize, err := readIdentity(d)
	if c.uuid == "" {
		return c, err
	}
	return c, checkNoRAIDMember(ctx, d, dataSize)
}

// readIdentity returns the UUID of a disk that ashlar has completely formatted, or zero for any other device. It reads only the
// superblock or the LUKS header, because hosts choose the content of the first dataSize bytes, and can make it look like anything.
func readIdentity(d blockdev.Device) (c deviceContent, dataSize int64, err error) {
	start, err := readStart(d, headerBytes)
	if err != nil {
		return c, 0, err
	}
	sb, isXFS := parseSuperblock(start)
	header := parseLUKSHeader(start)
	switch {
	case isXFS && sb.label == diskLabel && !sb.inProgress:
		c.uuid = sb.uuid
	case !isXFS && header.finished > 0:
		c = header.content()
	}
	return c, sb.size, nil
}

// checkNoRAIDMember refuses a device that has a RAID signature behind its first dataSize bytes, which hosts can write. The members
// of such a mirror begin with the same bytes as the mirror itself.
func checkNoRAIDMember(ctx context.Context, d blockdev.Device, dataSize int64) error {
	if dataSize > d.Size { // the first member of a striped RAID
		dataSize = 0
	}
	// wipefs parses what hosts have written too, so it runs only if there is something to find.
	if blank, err := endIsBlank(d, dataSize); blank || err != nil {
		return err
	}
	out, err := wipefs(ctx, d, "OFFSET,LENGTH,USAGE,TYPE")
	if err != nil {
		return err
	}
	for line := range strings.Lines(out) {
		var offset, length int64
		var usage, kind string
		_, err := fmt.Sscan(line, &offset, &length, &usage, &kind)
		if err == nil && usage == "raid" && offset >= dataSize && length >= signatureMin {
			return unusable("assemble the RAID and specify its device, or "+useAnother, "is a member of a RAID that is not assembled (%s)", kind)
		}
	}
	return nil
}

// endIsBlank reports whether a device has no data in those of its last raidBytes that are behind dataSize.
func endIsBlank(d blockdev.Device, dataSize int64) (bool, error) {
	length := min(d.Size-dataSize, raidBytes)
	if length < vfs.DirectAlign { // any RAID keeps more for itself
		return true, nil
	}
	f, err := openDevice(d, 0)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }() // only read
	start := (d.Size - length) &^ (vfs.DirectAlign - 1)
	end := vfs.Aligned(raidBytes + vfs.DirectAlign)[:d.Size-start]
	_, err = f.ReadAt(end, start)
	return err == nil && isUniform(end), err
}
