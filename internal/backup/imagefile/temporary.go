package imagefile

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// copyBytes is the buffer size for reading a whole layer.
const copyBytes = 1 << 20

// temporary returns an unlinked file, so that nothing is left behind if the process is killed. Image.Close closes it.
func (im *Image) temporary() (*os.File, error) {
	f, err := os.CreateTemp("", "ashlar-import-")
	if err != nil {
		return nil, fmt.Errorf("%s needs a temporary file (%w): set TMPDIR to a writable directory with free space", im.Name, err)
	}
	im.closers = append(im.closers, f.Close)
	return f, os.Remove(f.Name())
}

// spool saves the innermost stream in a sparse temporary file, verifies all layers, and makes the file the innermost layer.
func (im *Image) spool() error {
	f, err := im.temporary()
	if err != nil {
		return err
	}
	im.o.Note("saving %s in %s (TMPDIR)", im.subject(), os.TempDir())
	var length int64
	for buf := make([]byte, copyBytes); ; {
		length = im.skipStreamHole(length)
		clear(buf)
		n, err := im.read(buf)
		if err != nil {
			return fmt.Errorf("%s: %w", im.Name, err)
		}
		if n == 0 {
			break
		}
		for _, p := range nonZero(buf, n, length) {
			if _, err := f.WriteAt(p.Data, p.Offset); err != nil {
				return writeError(err)
			}
		}
		length += int64(n)
		im.progress("saving %s: %s, %s saved", im.Name, im.source, format.Size(uint64(length)))
	}
	if err := f.Truncate(length); err != nil {
		return writeError(err)
	}
	if err := im.verify(); err != nil {
		return err
	}
	return im.readFile(f)
}

// writeError explains a failed write to a temporary file.
func writeError(err error) error {
	if errors.Is(err, syscall.EFBIG) {
		return tooLarge(syscall.EFBIG)
	}
	for _, full := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		if errors.Is(err, full) {
			return noSpace(full)
		}
	}
	return fmt.Errorf("cannot write a temporary file (%w): set TMPDIR to another directory", err)
}

func noSpace(cause error) error {
	return fmt.Errorf("not enough temporary space in %s (%w): run the command again with TMPDIR set to a directory that has space for the unpacked image "+
		"and for the data of its disk. A raw image needs none if you pass --size", os.TempDir(), cause)
}

// tooLarge explains a limit on the size of a file, which also counts its holes.
func tooLarge(cause error) error {
	return fmt.Errorf("the disk is larger than a file in %s can be (%w), and more free space does not help: run the command again with TMPDIR set to "+
		"a directory on a file system for larger files, such as XFS (ext4 allows 16 TiB), and check that ulimit -f is unlimited. "+
		"A raw image needs no such file if you pass --size", os.TempDir(), cause)
}
