package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// A mkfs that is interrupted leaves data on the volume, and the retry may run on another host. So the volume itself says
// that the data is worthless: a mark is written to a blank volume before mkfs, and erased before the first mount. It is
// in the first block of the last MiB, which mkfs does not normally write. If mkfs does, or if the volume is resized in
// between, the retry refuses to format.
const (
	edgeBytes = 1 << 20
	markBytes = 4096
)

func mark(naa string) []byte {
	b := make([]byte, markBytes)
	copy(b, "ashlar: the file system of volume "+naa+" has never been mounted\n")
	return b
}

// content is what a volume holds.
type content struct {
	// signature is what blkid has found, or "".
	signature string
	// zeros means that the first and the last MiB have only zeros.
	zeros  bool
	marked bool
	// unfinished means that the volume begins with the superblock of an XFS whose mkfs has not ended.
	unfinished bool
}

// blank reports whether a volume may be formatted. That blkid finds nothing is not enough: it says the same about a damaged
// file system, and about the data of a program that uses the raw device.
func (c content) blank() bool {
	empty := c.signature == "" && (c.zeros || c.marked)
	halfFormatted := c.signature == "xfs" && c.unfinished && c.marked
	return empty || halfFormatted
}

// withDisk calls f with the open device and a buffer of edgeBytes that is aligned for direct I/O.
func withDisk[T any](ctx context.Context, m *Manager, d *device, flag int, f func(*os.File, []byte) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, toolTimeout)
	defer cancel()
	return bounded(ctx, "I/O to "+d.path(), func() (v T, err error) {
		buffer, err := unix.Mmap(-1, 0, edgeBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
		if err != nil {
			return v, err
		}
		defer unix.Munmap(buffer) //nolint:errcheck // it is mapped
		disk, err := m.sys.openDisk(m.root+d.path(), flag)
		if err != nil {
			return v, err
		}
		v, err = f(disk, buffer)
		return v, errors.Join(err, disk.Close())
	})
}

// inspect reads a volume. Any doubt is an error.
func (v *volume) inspect(ctx context.Context, d *device) (content, error) {
	if d.size < edgeBytes {
		return content{}, errorf(ErrContent, "volume %s is too small for a file system", v.Name)
	}
	want := mark(v.NAA)
	c, err := withDisk(ctx, v.Manager, d, os.O_RDONLY, func(disk *os.File, b []byte) (c content, err error) {
		const inProgress = 126 // the offset of sb_inprogress
		nonZero := func(b byte) bool { return b != 0 }
		if _, err := disk.ReadAt(b, 0); err != nil {
			return c, err
		}
		c.zeros = !slices.ContainsFunc(b, nonZero)
		c.unfinished = bytes.HasPrefix(b, []byte("XFSB")) && b[inProgress] != 0
		_, err = disk.ReadAt(b, int64(d.size-edgeBytes))
		c.zeros = c.zeros && !slices.ContainsFunc(b, nonZero)
		c.marked = bytes.HasPrefix(b, want)
		return c, err
	})
	if err != nil {
		return c, fmt.Errorf("volume %s cannot be read: %w", v.Name, err)
	}
	out, err := v.sys.run(ctx, command{args: []string{"blkid", "-p", "-o", "export", d.path()}, timeout: toolTimeout})
	var exit *exitError
	if errors.As(err, &exit) && exit.status == 2 && exit.text == "" {
		return c, nil
	}
	if err != nil {
		return c, fmt.Errorf("the content of volume %s cannot be identified: %w", v.Name, err)
	}
	c.signature = "an unknown signature"
	for _, line := range strings.Fields(out) {
		if name, ok := strings.CutPrefix(line, "TYPE="); ok {
			c.signature = name
			break
		} else if name, ok := strings.CutPrefix(line, "PTTYPE="); ok {
			c.signature = "a partition table (" + name + ")"
		}
	}
	return c, nil
}

// setMark writes or erases the mark. It fails while the device is mounted, or mkfs is running.
func (v *volume) setMark(ctx context.Context, d *device, on bool) error {
	want := mark(v.NAA)
	_, err := withDisk(ctx, v.Manager, d, os.O_RDWR|os.O_EXCL|os.O_SYNC, func(disk *os.File, b []byte) (any, error) {
		b = b[:markBytes]
		at := int64(d.size - edgeBytes)
		if _, err := disk.ReadAt(b, at); err != nil || bytes.Equal(b, want) == on {
			return nil, err
		}
		clear(b)
		if on {
			copy(b, want)
		}
		_, err := disk.WriteAt(b, at)
		return nil, err
	})
	return err
}

// awaitExclusive waits until no mkfs of a killed process has the device.
func (v *volume) awaitExclusive(ctx context.Context, d *device) error {
	var err error
	late := await(ctx, deviceTimeout, "exclusive access to "+d.path(), func() bool {
		_, err = withDisk(ctx, v.Manager, d, os.O_RDONLY|os.O_EXCL, func(*os.File, []byte) (any, error) { return nil, nil }) //nolint:nilnil // no result
		return !errors.Is(err, unix.EBUSY)
	})
	if late != nil && ctx.Err() == nil {
		return errorf(ErrInUse, "volume %s is in use: another program has %s open exclusively", v.Name, d.path())
	}
	return errors.Join(late, err)
}

// prepare returns the type of the volume's file system. It creates one if format is set and the volume is blank.
func (v *volume) prepare(ctx context.Context, d *device, format bool) (string, error) {
	c, err := v.inspect(ctx, d)
	writable := !v.Mount.readOnly()
	mayWrite := c.marked || (c.blank() && format)
	if err == nil && writable && mayWrite {
		if err = v.awaitExclusive(ctx, d); err == nil {
			c, err = v.inspect(ctx, d)
		}
	}
	switch {
	case err != nil:
		return "", err
	case c.blank() && format && writable:
		return v.format(ctx, d, c)
	case c.blank():
		return "", errorf(ErrBlank, "volume %s has no file system", v.Name)
	case c.signature == "":
		return "", errorf(ErrContent, "volume %s is not formatted, because it has data that may be a damaged file system: "+
			"attach it without a mount, and then repair it, or erase it with blkdiscard", v.Name)
	case !slices.Contains(FileSystems, c.signature) || v.Mount.Type != "" && v.Mount.Type != c.signature:
		return "", errorf(ErrContent, "volume %s has %s, not %s, and is left as it is", v.Name, c.signature,
			cmp.Or(v.Mount.Type, strings.Join(FileSystems, " or ")))
	case c.marked && writable:
		return c.signature, v.setMark(ctx, d, false)
	}
	return c.signature, nil
}

func (v *volume) format(ctx context.Context, d *device, c content) (string, error) {
	// A discard would erase the mark, and a new volume takes no space anyway. For the same reason inode tables are not
	// written. Their place could be that of the mark.
	fsType := cmp.Or(v.Mount.Type, FileSystems[0])
	args := []string{"-q", "-m", "0", "-E", "nodiscard,lazy_itable_init=1"}
	if fsType == "xfs" {
		args = []string{"-q", "-K"}
	}
	if err := v.setMark(ctx, d, true); err != nil {
		return "", err
	}
	if !c.zeros { // mkfs would refuse, or leave the other type's superblock
		if _, err := withDisk(ctx, v.Manager, d, os.O_WRONLY|os.O_EXCL|os.O_SYNC, func(disk *os.File, zeros []byte) (int, error) {
			return disk.WriteAt(zeros[:markBytes], 0)
		}); err != nil {
			return "", err
		}
	}
	args = slices.Concat([]string{"mkfs." + fsType}, args, v.Mount.FormatOptions, []string{d.path()})
	if _, err := v.sys.run(ctx, command{args: args, timeout: slowTimeout}); err != nil {
		return "", err
	}
	v.did("created an %s file system", fsType)
	return fsType, v.setMark(ctx, d, false)
}
