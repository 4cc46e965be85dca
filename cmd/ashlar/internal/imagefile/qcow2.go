package imagefile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
)

// Fields of a qcow2 header (big endian), and the feature that puts the data into another file.
const (
	versionAt, backingAt, featuresAt = 4, 8, 72
	headerLen                        = 80
	featureDataFile                  = 1 << 2
)

// convert has qemu-img write a qcow2 image to a sparse temporary file, and returns that.
func (im *Image) convert(ctx context.Context, o Options) (*Image, error) {
	tool, err := exec.LookPath("qemu-img")
	if err != nil {
		return nil, fmt.Errorf("%s is a qcow2 image, and qemu-img is not installed: install it (qemu-utils), or give a raw image", im.Name)
	}
	in := im.file
	if in == nil {
		o.Note("%s is a qcow2 image: saving it in %s", im.Name, os.TempDir())
		if in, err = temporary(); err != nil {
			return nil, err
		}
		defer in.Close() //nolint:errcheck // it has no name
		if _, err := io.Copy(in, im.stream); err != nil {
			return nil, fmt.Errorf("%s: %w", im.Name, err)
		}
	}
	if err := alone(in); err != nil {
		return nil, fmt.Errorf("%s %w", im.Name, err)
	}
	out, err := temporary()
	if err != nil {
		return nil, err
	}
	o.Note("%s is a qcow2 image: converting it in %s (TMPDIR)", im.Name, os.TempDir())
	c := exec.CommandContext(ctx, tool, "convert", "-f", Qcow2, "-O", Raw, "/dev/fd/3", "/dev/fd/4")
	c.ExtraFiles = []*os.File{in, out}
	if said, err := c.CombinedOutput(); err != nil {
		said = bytes.ReplaceAll(bytes.TrimSpace(said), []byte("/dev/fd/3"), []byte(im.Name))
		return nil, errors.Join(fmt.Errorf("qemu-img can not convert %s (%w): %s", im.Name, err, said), out.Close())
	}
	return ofFile(im.Name, out), nil
}

// alone refuses an image that names other files. A stranger's image could have any file of this machine copied into the volume.
func alone(f *os.File) error {
	var h [headerLen]byte
	if _, err := f.ReadAt(h[:], 0); err != nil {
		return errors.New("is too short for a qcow2 image")
	}
	be := binary.BigEndian
	if be.Uint64(h[backingAt:]) != 0 || be.Uint32(h[versionAt:]) >= 3 && be.Uint64(h[featuresAt:])&featureDataFile != 0 {
		return errors.New("needs another file, a backing file or a data file. If you trust the image, " + toRaw)
	}
	return nil
}

// temporary returns a file without a name, so that nothing is left if the process is killed.
func temporary() (*os.File, error) {
	f, err := os.CreateTemp("", "ashlar-import-")
	if err != nil {
		return nil, fmt.Errorf("a qcow2 image needs a temporary file, see TMPDIR: %w", err)
	}
	return f, os.Remove(f.Name())
}
