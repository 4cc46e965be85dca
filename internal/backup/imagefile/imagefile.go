// Package imagefile reads the disk image for a new volume, and returns the blocks that are not zeroes, in order.
//
//	file, device, stdin, URL ── SHA-256 ──► gzip, xz, zstd, bzip2, tar (nested) ──┬── raw ───────────────────────────┬──► Next
//	                                                                              └── qcow2, VMDK, VHD, VHDX, VDI ───┘
//	                                                                                  inspected, then converted by qemu-img
//
// Invariants:
//  1. Next returns io.EOF only after every layer was read to its end, so that all checksums were compared, including
//     those in the manifest of an OVA.
//  2. qemu-img reads zeroes past the end of a file. It only gets an image whose tables point to nothing beyond that end.
//  3. qemu-img never probes a format, and never gets an image that refers to another file.
//  4. Memory is bounded whatever an image declares. Time is in proportion to the size of the file and of its disk. The holes
//     of a sparse file take none, also in an archive.
//  5. A guest can write anything to its disk, so content alone never causes a conversion. A layer is unpacked or converted
//     only if its name or Options.Format says so. One that merely looks like another format is refused.
package imagefile

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Options describe an image.
type Options struct {
	// From is a path, - for Stdin, or a URL with http or https.
	From  string
	Stdin io.Reader
	// Format says what the name of the file does not, in the form of its ending: raw, qcow2, raw.gz, ova.
	Format string
	// Force accepts a raw disk that seems to be truncated.
	Force bool
	// SHA256 is the expected checksum of the source before any unpacking, or nil.
	SHA256 []byte
	// VolumeSize is the size of the volume in bytes, or 0 if the image decides it. A compressed raw disk is then unpacked
	// into a temporary file to learn its size.
	VolumeSize uint64
	// Idle is how long a server may send nothing.
	Idle time.Duration
	// Note prints a line of progress or advice. ProgressEvery is the time between two lines of progress.
	Note          func(format string, args ...any)
	ProgressEvery time.Duration
}

// Image is an open image.
type Image struct {
	// Name is Options.From without a password. Size is in bytes, -1 for a stream of unknown length.
	Name string
	Size int64

	o Options
	// Either file or stream is the innermost layer so far. head holds its first bytes, and at is the position of Next.
	file   *os.File
	stream *bufio.Reader
	head   []byte
	at     int64
	// sparse is set if stream reads directly from a sparse file in an archive, so that holes can be skipped.
	sparse *sparseFile
	// inner is the file name of that layer in lower case: disk.raw for disk.raw.xz. It may be empty.
	inner string
	// format is the disk format in Options.Format, and told has the extensions of its layers that are still packed.
	format, told string
	// layers counts the layers that were unpacked, and unpacked has their extensions, such as .tar.gz.
	layers   int
	unpacked string
	// explicit is set if the file name did not indicate one of these layers.
	explicit bool
	// sought is the format that the layers were unpacked for, if no extension indicated one of them.
	sought *imageFormat
	// device is set if the source is a block device, and piped if it is a stream whose end proves nothing.
	device, piped bool
	// decoders counts the layers of compression, and windows is the memory that they may take, in bytes.
	decoders int
	windows  uint64
	// textType is set if the server declared the content to be a document.
	textType bool
	// sectorSize is the logical sector size that the image or the device declares, if it is not 512 bytes.
	sectorSize int
	// qemuSeconds is the CPU time that a run of qemu-img may take.
	qemuSeconds uint64
	// source counts the bytes of the outermost stream. It is nil if a file is read directly.
	source *source
	// verifiers read the rest of each layer, and closers release it. Both have the outermost layer first.
	verifiers []func() error
	closers   []func() error
	reported  time.Time
}

// Open opens an image. A format other than raw is converted into a temporary file first.
func Open(ctx context.Context, o Options) (*Image, error) {
	im := &Image{o: o, Size: -1, reported: time.Now()}
	if err := im.prepare(ctx); err != nil {
		im.Close()
		return nil, err
	}
	return im, nil
}

// prepare opens the source, and makes the raw disk the innermost layer.
func (im *Image) prepare(ctx context.Context) error {
	if err := im.parseFormat(); err != nil {
		return err
	}
	if err := im.open(ctx); err != nil {
		return err
	}
	if err := im.unpack(ctx); err != nil {
		return err
	}
	f, err := im.identify()
	switch {
	case err != nil:
		return err
	case f != nil:
		return im.convert(ctx, f)
	}
	if im.format == "" {
		im.warnIfUnknown()
	}
	if im.Size < 0 && im.layers > 0 && im.o.VolumeSize == 0 {
		if err := im.spool(); err != nil {
			return err
		}
	}
	return im.checkLength(im.Size)
}

// verify reads each layer to its end, from the inside out.
func (im *Image) verify() error {
	for _, v := range slices.Backward(im.verifiers) {
		if err := v(); err != nil {
			return fmt.Errorf("%s: %w", im.Name, err)
		}
	}
	im.verifiers = nil
	return nil
}

// Close closes the image.
func (im *Image) Close() {
	for _, c := range slices.Backward(im.closers) {
		_ = c() // nothing that was written is needed any more
	}
	im.closers = nil
}

// progress prints a line, unless the last one is recent.
func (im *Image) progress(format string, args ...any) {
	if time.Since(im.reported) >= im.o.ProgressEvery {
		im.o.Note(format, args...)
		im.reported = time.Now()
	}
}

// Piece is a run of non-zero blocks of the image.
type Piece struct {
	Offset int64
	Data   []byte
}

// Next reads up to most bytes, which must be a multiple of the block size, and returns their non-zero pieces, if any.
// The last block is padded with zeroes. At the end of the image it returns io.EOF. Only then is the image known to be
// complete and to match its checksums.
func (im *Image) Next(most int) ([]Piece, error) {
	im.skipHole()
	buf := make([]byte, most)
	n, err := im.read(buf)
	if err != nil {
		return nil, fmt.Errorf("%s, at byte %d: %w", im.Name, im.at+int64(n), err)
	}
	if n == 0 {
		return nil, cmp.Or(im.verify(), im.checkLength(im.at), im.checkPipe(), io.EOF)
	}
	im.at += int64(n)
	return nonZero(buf, n, im.at-int64(n)), nil
}

// nonZero returns the pieces of buf[:n], which is at an offset of the image. buf has zeroes from n to the end of that block.
func nonZero(buf []byte, n int, offset int64) []Piece {
	var out []Piece
	var zeroes [layout.BlockSize]byte
	for i, first := 0, 0; i < n; i += layout.BlockSize {
		switch end := i + layout.BlockSize; {
		case bytes.Equal(buf[i:end], zeroes[:]):
			first = end
		case first == i:
			out = append(out, Piece{offset + int64(i), buf[i:end]})
		default:
			out[len(out)-1].Data = buf[first:end]
		}
	}
	return out
}

// samples is the number of blocks that DataBytes reads.
const samples = 512

// DataBytes estimates how much data Next returns in total, and errs on the low side. It returns 0 for a stream, and after a
// read error, which Next reports.
func (im *Image) DataBytes() uint64 {
	if im.file == nil || im.Size < layout.BlockSize {
		return 0
	}
	blocks := float64(im.Size / layout.BlockSize)
	buf := make([]byte, layout.BlockSize)
	hits := 0.0
	for i := range samples {
		_, at := math.Modf(float64(i) * math.Phi) // evenly spread, and in step with no layout of a file system
		if _, err := im.file.ReadAt(buf, int64(at*blocks)*layout.BlockSize); err != nil {
			return 0
		}
		hits += float64(len(nonZero(buf, len(buf), 0)))
	}
	deviation := math.Sqrt(hits * (1 - hits/samples))
	return uint64(max(hits-3*deviation, 0)/samples*blocks) * layout.BlockSize
}

// At returns the offset that Next has reached.
func (im *Image) At() int64 { return im.at }

// skipHole advances to the next data in a sparse file.
func (im *Image) skipHole() {
	if im.file == nil {
		im.at = im.skipStreamHole(im.at)
		return
	}
	switch at, err := im.file.Seek(im.at, unix.SEEK_DATA); {
	case err == nil:
		im.at = max(im.at, min(at/layout.BlockSize*layout.BlockSize, im.Size))
	case errors.Is(err, unix.ENXIO):
		if end, err := im.file.Seek(0, io.SeekEnd); err == nil && end >= im.Size { // else read reports that the file has shrunk
			im.at = im.Size
		}
	}
}

// read fills buf, except at the end of the image.
func (im *Image) read(buf []byte) (n int, err error) {
	if im.file != nil {
		n, err = im.file.ReadAt(buf[:max(min(int64(len(buf)), im.Size-im.at), 0)], im.at)
		if errors.Is(err, io.EOF) {
			err = errors.New("the file shrank while it was being read")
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
