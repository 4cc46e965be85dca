// Package imagefile reads the disk image for a new volume: a file, a device, standard input or a URL; raw, or qcow2 through
// qemu-img. It gives the blocks that are not zeroes, in order.
package imagefile

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The formats.
const (
	Raw   = "raw"
	Qcow2 = "qcow2"
)

// Options describe an image.
type Options struct {
	// From is a path, - for Stdin, or a URL with http or https.
	From  string
	Stdin io.Reader
	// Format is empty for the one that the first bytes show.
	Format string
	// Idle bounds the wait for a server.
	Idle time.Duration
	// Note tells of a step that takes long.
	Note func(format string, args ...any)
}

// Image is an open image.
type Image struct {
	// Name is Options.From without a password. Size is in bytes, -1 for a stream that does not tell.
	Name string
	Size int64
	// file is nil for a stream.
	file   *os.File
	stream *bufio.Reader
	at     int64
	closer io.Closer
}

// Open opens an image. A qcow2 image is converted into a temporary file first.
func Open(ctx context.Context, o Options) (*Image, error) {
	if o.Format != "" && o.Format != Raw && o.Format != Qcow2 {
		return nil, fmt.Errorf("--format %q: choose raw or qcow2", o.Format)
	}
	im, err := open(ctx, o)
	if err != nil {
		return nil, err
	}
	format, err := im.format(o.Format)
	if err == nil && format == Raw {
		return im, nil
	}
	defer im.Close()
	if err != nil {
		return nil, err
	}
	return im.convert(ctx, o)
}

func open(ctx context.Context, o Options) (*Image, error) {
	if u, err := url.Parse(o.From); err == nil && u.Host != "" {
		return download(ctx, u, o.Idle)
	}
	if o.From == "-" {
		return &Image{Name: "standard input", Size: -1, stream: bufio.NewReader(o.Stdin), closer: io.NopCloser(nil)}, nil
	}
	f, err := os.Open(o.From)
	if bad := new(fs.PathError); errors.As(err, &bad) {
		return nil, fmt.Errorf("--from %s: %w", o.From, bad.Err)
	}
	if info, err := f.Stat(); err == nil && info.IsDir() {
		return nil, errors.Join(fmt.Errorf("--from %s is a directory: give a disk image", o.From), f.Close())
	}
	return ofFile(o.From, f), nil
}

// ofFile returns the image in a file. A pipe is a stream.
func ofFile(name string, f *os.File) *Image {
	im := &Image{Name: name, Size: -1, closer: f}
	if size, err := f.Seek(0, io.SeekEnd); err == nil {
		im.file, im.Size = f, size
	} else {
		im.stream = bufio.NewReader(f)
	}
	return im
}

// Close closes the image.
func (im *Image) Close() { _ = im.closer.Close() } // it was only read

// foreign are the beginnings of files that are no raw images, each with the remedy.
var foreign = []struct{ magic, kind, remedy string }{
	{"\x1f\x8b\x08", "compressed with gzip", unpack("zcat")},
	{"\xfd7zXZ\x00", "compressed with xz", unpack("xzcat")},
	{"\x28\xb5\x2f\xfd", "compressed with zstd", unpack("zstdcat")},
	{"BZh", "compressed with bzip2", unpack("bzcat")},
	{"PK\x03\x04", "a zip archive", "unpack it first"},
	{"KDMV", "a VMDK image", toRaw},
	{"# Disk DescriptorFile", "a VMDK image", toRaw},
	{"vhdxfile", "a VHDX image", toRaw},
	{"conectix", "a VHD image", toRaw},
	{"<<< ", "a VDI image", toRaw},
	{"<!DOCTYPE", "a web page", "give the address of the image itself"},
	{"<!doctype", "a web page", "give the address of the image itself"},
	{"<html", "a web page", "give the address of the image itself"},
}

const toRaw = "convert it first (qemu-img convert -O raw IMAGE image.raw)"

func unpack(tool string) string {
	return "unpack it first, or pipe it in (" + tool + " IMAGE | ashlar volume create NAME --size SIZE --from -)"
}

// format returns the given format, or else the one that the first bytes show.
func (im *Image) format(given string) (string, error) {
	head := make([]byte, 32)
	var n int
	var err error
	if im.file != nil {
		n, err = im.file.ReadAt(head, 0)
	} else {
		head, err = im.stream.Peek(len(head))
		n = len(head)
	}
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return "", fmt.Errorf("%s: %w", im.Name, err)
	case n == 0:
		return "", fmt.Errorf("%s is empty", im.Name)
	case given != "":
		return given, nil
	case bytes.HasPrefix(head, []byte("QFI\xfb")):
		return Qcow2, nil
	}
	for _, f := range foreign {
		if bytes.HasPrefix(head, []byte(f.magic)) {
			return "", fmt.Errorf("%s is %s: %s. If it is a raw image nevertheless, give --format raw", im.Name, f.kind, f.remedy)
		}
	}
	return Raw, nil
}

// Piece is blocks of the image that are not zeroes.
type Piece struct {
	Offset int64
	Data   []byte
}

// Next reads up to most bytes, a multiple of the block size, and returns their pieces. These may be none. The last block is filled
// up with zeroes. After the end it returns io.EOF.
func (im *Image) Next(most int) ([]Piece, error) {
	im.skipHole()
	buf := make([]byte, most)
	n, err := im.read(buf)
	if err != nil {
		return nil, fmt.Errorf("%s, at byte %d: %w", im.Name, im.at+int64(n), err)
	}
	if n == 0 {
		return nil, io.EOF
	}
	var out []Piece
	var zeroes [layout.BlockSize]byte
	for i, first := 0, 0; i < n; i += layout.BlockSize {
		switch end := i + layout.BlockSize; {
		case bytes.Equal(buf[i:end], zeroes[:]):
			first = end
		case first == i:
			out = append(out, Piece{im.at + int64(i), buf[i:end]})
		default:
			out[len(out)-1].Data = buf[first:end]
		}
	}
	im.at += int64(n)
	return out, nil
}

// At returns the number of bytes that Next has passed.
func (im *Image) At() int64 { return im.at }

// skipHole goes to the next data of a sparse file.
func (im *Image) skipHole() {
	if im.file == nil {
		return
	}
	switch at, err := im.file.Seek(im.at, unix.SEEK_DATA); {
	case err == nil:
		im.at = max(im.at, at/layout.BlockSize*layout.BlockSize)
	case errors.Is(err, unix.ENXIO):
		im.at = im.Size
	}
}

// read fills buf, except at the end of the image.
func (im *Image) read(buf []byte) (n int, err error) {
	if im.file != nil {
		n, err = im.file.ReadAt(buf[:max(min(int64(len(buf)), im.Size-im.at), 0)], im.at)
		if errors.Is(err, io.EOF) {
			err = errors.New("the file has become shorter")
		}
		return n, err
	}
	for n < len(buf) && err == nil {
		var k int
		k, err = im.stream.Read(buf[n:])
		n += k
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}
