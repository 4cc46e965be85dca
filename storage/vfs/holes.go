package vfs

import (
	"errors"
	"math"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ListHoles calls found for each range of f that has no disk space, in order. A preallocated range is no hole. The cost grows
// with the number of the file's extents. The error is errors.ErrUnsupported if f or its file system cannot list them.
func ListHoles(f File, found func(off, length int64)) error {
	if l, ok := f.(HoleLister); ok {
		return l.ListHoles(found)
	}
	return errors.ErrUnsupported
}

// HoleLister is implemented by the files of OS and vfstest.Mem.
type HoleLister interface {
	// ListHoles is equivalent to the function ListHoles.
	ListHoles(found func(off, length int64)) error
}

// fiemapRequest is FS_IOC_FIEMAP.
const fiemapRequest = 0xc020660b

// fiemap is struct fiemap of linux/fiemap.h, with space for a batch of extents.
type fiemap struct {
	start, length       uint64
	_, mapped, count, _ uint32
	extents             [1024]struct {
		logical, _, length uint64
		_                  [32]byte
	}
}

// ListHoles implements HoleLister. It cannot use SEEK_HOLE, which also reports preallocated ranges.
func (o *osFile) ListHoles(found func(off, length int64)) error {
	size, err := o.Size()
	if err != nil {
		return err
	}

	m := &fiemap{}
	for at := int64(0); at < size; {
		if err := o.mapExtents(m, at); err != nil {
			return err
		}
		if m.mapped == 0 {
			found(at, size-at)
			break
		}
		for _, e := range m.extents[:m.mapped] {
			start := min(int64(e.logical), size)
			if start > at {
				found(at, start-at)
			}
			at = int64(e.logical + e.length)
		}
	}
	return nil
}

// mapExtents fills m with the first extents that end after from.
func (o *osFile) mapExtents(m *fiemap, from int64) error {
	m.start = uint64(from)
	m.length = math.MaxUint64
	m.count = uint32(len(m.extents))
	return o.control("fiemap", func(fd int) error {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), fiemapRequest, uintptr(unsafe.Pointer(m)))
		if errno != 0 {
			return errno
		}
		return nil
	})
}
