package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

func isBlockDevice(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.Mode().Type() == fs.ModeDevice
}

// namesDevice reports whether a path is among the device nodes. A file there would be in memory.
func namesDevice(file string) bool {
	path, err := filepath.Abs(file)
	return err == nil && strings.HasPrefix(path, "/dev/") && !strings.HasPrefix(path, "/dev/shm/")
}

// overwriteDevice has fill write the image of a volume to a block device. logicalBlock is that of the volume, or 0 if it is unknown.
func (inv *invocation) overwriteDevice(
	ctx context.Context, name string, size int64, logicalBlock uint32, force bool, fill func(context.Context, exportSink) error,
) error {
	if !force {
		return fmt.Errorf("%s is a block device, and its content would be destroyed: to overwrite it, add --force", name)
	}
	f, err := os.OpenFile(name, os.O_WRONLY|unix.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("%s is in use: unmount it, and stop whatever else holds it (see lsblk %s)", name, name)
	} else if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // end has synced the data
	node, err := f.Stat()
	if err != nil {
		return err
	}
	if reason := disks.OpenElsewhere(node); reason != "" { // a virtual machine does not claim its disk
		return fmt.Errorf("%s %s: stop that process, or choose another device", name, reason)
	}
	capacity, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if capacity < size {
		return fmt.Errorf("%s is too small: it has %d bytes, and the volume needs %d", name, capacity, size)
	}
	if sector, err := unix.IoctlGetUint32(int(f.Fd()), unix.BLKSSZGET); err == nil && logicalBlock != 0 && sector != logicalBlock {
		inv.Err.Note("%s has blocks of %d bytes, and the volume had %d: a partition table on it may not be recognized.", name, sector, logicalBlock)
	}
	sink := &deviceSink{ctx: ctx, f: f, size: size}
	if err = fill(ctx, sink); err != nil && sink.at > 0 {
		inv.Err.Note("%s is partly overwritten: do not use it.", name)
	}
	return err
}

// deviceSink is an exportSink that overwrites the first size bytes of a device.
type deviceSink struct {
	ctx      context.Context // the methods of exportSink have none, and zeroing can take hours
	f        *os.File
	at, size int64
}

func (d *deviceSink) put(offset int64, data []byte, _ []uint32) error {
	for d.at < offset {
		if err := context.Cause(d.ctx); err != nil {
			return err
		}
		// A device that cannot guarantee zeroes refuses this.
		n := min(offset-d.at, 1<<30)
		if n < int64(len(zeroes)) || unix.Fallocate(int(d.f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, d.at, n) != nil {
			n = min(n, int64(len(zeroes)))
			if _, err := d.f.WriteAt(zeroes[:n], d.at); err != nil {
				return err
			}
		}
		d.at += n
	}
	n, err := d.f.WriteAt(data, offset)
	d.at += int64(n)
	return err
}

func (d *deviceSink) end() error {
	if err := d.put(d.size, nil, nil); err != nil {
		return err
	}
	return d.f.Sync()
}
