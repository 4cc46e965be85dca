package imagefile

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// password matches the password in a URL whose scheme is missing or mistyped.
var password = regexp.MustCompile(`:.*@`)

// open opens the outermost layer.
func (im *Image) open(ctx context.Context) error {
	switch from := im.o.From; {
	case urlStart.MatchString(from):
		return im.download(ctx)
	case from == "-":
		im.Name = "standard input"
		im.piped = true
		if f, ok := im.o.Stdin.(*os.File); ok {
			im.askSectorSize(f)
		}
		im.readSource(ctx, im.o.Stdin, -1)
		return nil
	}
	im.Name = im.o.From
	im.inner = strings.ToLower(filepath.Base(im.o.From))
	f, err := openSource(im.Name)
	if errors.Is(err, unix.EBUSY) {
		return im.errInUse()
	}
	if bad := new(fs.PathError); errors.As(err, &bad) {
		return fmt.Errorf("--from %s: %w", password.ReplaceAllString(im.Name, ":***@"), bad.Err)
	}
	im.closers = append(im.closers, f.Close)
	switch info, err := f.Stat(); {
	case err != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("--from %s is a directory: specify a disk image", im.Name)
	case isDevice(info):
		if im.o.Format != "" && im.o.Format != formatRaw {
			return fmt.Errorf("%s is a device, which is copied as it is. If it holds an image, redirect it to --from - --format %s", im.Name, im.o.Format)
		}
		im.device = true
		im.inner = ""
		im.askSectorSize(f)
	case !info.Mode().IsRegular(): // a character device can seek, but has no size
		im.piped = true
		im.readSource(ctx, f, -1)
		return nil
	}
	if err := im.watch(f); err != nil {
		return err
	}
	if err := im.readFile(f); err != nil || im.o.SHA256 == nil {
		return err
	}
	return im.checkFile(ctx)
}

// askSectorSize notes the sector size of a block device, unless the device only holds an image, or a disk with sectors of 512 bytes.
func (im *Image) askSectorSize(f *os.File) {
	size, err := unix.IoctlGetUint32(int(f.Fd()), unix.BLKSSZGET)
	if err == nil && size != sector && (im.o.Format == "" || im.o.Format == formatRaw) && !madeForSmallSectors(f, int64(size)) {
		im.sectorSize = int(size)
	}
}

// readFile makes a regular file or a block device the innermost layer.
func (im *Image) readFile(f *os.File) (err error) {
	im.file = f
	im.stream = nil
	im.sparse = nil
	im.Size, err = f.Seek(0, io.SeekEnd)
	return err
}

// checkFile verifies the checksum of a file before any other work is done.
func (im *Image) checkFile(ctx context.Context) error {
	s := &source{r: io.NewSectionReader(im.file, 0, im.Size), canceled: ctx.Err, total: im.Size, sum: sha256.New(), want: im.o.SHA256}
	for buf := make([]byte, copyBytes); ; {
		if _, err := s.Read(buf); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("%s: %w", im.Name, err)
		}
		im.progress("computing the SHA-256 of %s: %s", im.Name, s)
	}
}

// readSource makes a stream the outermost layer. total is its length, or -1.
func (im *Image) readSource(ctx context.Context, r io.Reader, total int64) {
	im.source = &source{r: r, canceled: ctx.Err, total: total}
	if im.file == nil && im.o.SHA256 != nil { // a file has been checked already
		im.source.sum = sha256.New()
		im.source.want = im.o.SHA256
	}
	im.push(im.source, total)
}

// push makes a stream the innermost layer. r must repeat its last error, because Peek consumes it.
func (im *Image) push(r io.Reader, length int64) {
	stream := bufio.NewReaderSize(r, headBytes)
	im.file = nil
	im.stream = stream
	im.sparse = nil
	im.Size = length
	im.verifiers = append(im.verifiers, func() error {
		_, err := io.Copy(io.Discard, stream)
		return err
	})
}

// source is the outermost stream. If the checksum does not match, it returns an error instead of io.EOF.
type source struct {
	r           io.Reader
	canceled    func() error
	read, total int64
	// sum is nil if no checksum is expected.
	sum  hash.Hash
	want []byte
	err  error
}

func (s *source) Read(p []byte) (n int, err error) {
	if s.err != nil {
		return 0, s.err
	}
	if err = s.canceled(); err == nil {
		n, err = s.r.Read(p)
	}
	s.read += int64(n)
	if s.sum != nil {
		s.sum.Write(p[:n])
		if errors.Is(err, io.EOF) && !bytes.Equal(s.sum.Sum(nil), s.want) {
			err = fmt.Errorf("the SHA-256 of its %d bytes is %x, but --sha256 is %x: download it again, and check that the checksum belongs to this file",
				s.read, s.sum.Sum(nil), s.want)
		}
	}
	s.err = err
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = layerError{err}
	}
	return n, s.err
}

// String describes the progress.
func (s *source) String() string {
	if s.total <= 0 {
		return format.Size(uint64(s.read)) + " read"
	}
	return fmt.Sprintf("%s of %s read (%.0f %%)", format.Size(uint64(s.read)), format.Size(uint64(s.total)), 100*float64(s.read)/float64(s.total))
}
