package imagefile

import (
	"bufio"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/mikelolasagasti/xz"
)

// headBytes is how much of a layer is used for detection. It covers the entries of a GPT with 4 KiB blocks, and the superblocks
// at 64 KiB.
const headBytes = 68 << 10

// compression is a compressed format.
type compression struct {
	name, extension string
	is              func(head []byte) bool
	// suffixes maps each file name extension to that of the content.
	suffixes map[string]string
	// window returns the memory that the first bytes ask for. It is nil if the format needs little.
	window func(head []byte) uint64
	// open returns a decoder that takes no larger window than the given one.
	open func(r *bufio.Reader, window uint64) (io.Reader, error)
}

var compressions = []compression{
	{"gzip", "gz", magic(0, "\x1f\x8b\x08"), map[string]string{".gz": "", ".gzip": "", ".tgz": ".tar"}, nil, openGzip},
	{"xz", "xz", magic(0, "\xfd7zXZ\x00"), map[string]string{".xz": "", ".txz": ".tar"}, xzWindow, openXz},
	{"zstd", "zst", isZstd, map[string]string{".zst": "", ".zstd": "", ".tzst": ".tar"}, zstdWindow, openZstd},
	{"bzip2", "bz2", isBzip2, map[string]string{".bz2": "", ".tbz2": ".tar", ".tbz": ".tar"}, nil, openBzip2},
}

func openXz(r *bufio.Reader, window uint64) (io.Reader, error) {
	return xz.NewReader(r, uint32(window))
}

func openZstd(r *bufio.Reader, window uint64) (io.Reader, error) {
	// With a concurrency of 1 the decoder starts no goroutine, and needs no Close.
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(window))
}

func openBzip2(r *bufio.Reader, _ uint64) (io.Reader, error) { return bzip2.NewReader(r), nil }

// isZstd also accepts a skippable frame (RFC 8878, 3.1.2), with which the output of pzstd begins.
func isZstd(head []byte) bool {
	return has(head, 0, "\x28\xb5\x2f\xfd") || has(head, 1, "\x2a\x4d\x18") && head[0]&0xf0 == 0x50
}

func isBzip2(head []byte) bool {
	return has(head, 0, "BZh") && len(head) > 3 && head[3] >= '1' && head[3] <= '9'
}

// compressionOf detects the compression from the first bytes, or returns nil.
func compressionOf(head []byte) *compression {
	for i := range compressions {
		if compressions[i].is(head) {
			return &compressions[i]
		}
	}
	return nil
}

// strip returns the file name of the content, and reports whether the name indicates this compression.
func (c *compression) strip(name string) (string, bool) {
	ext := path.Ext(name)
	if inner, ok := c.suffixes[ext]; ok {
		return strings.TrimSuffix(name, ext) + inner, true
	}
	return name, false
}

// layerName returns the usual extension of a compression, or that of tar for nil.
func layerName(c *compression) string {
	if c == nil {
		return "tar"
	}
	return c.extension
}

// unpack removes the layers of compression and tar that are announced, and leaves the first bytes of the rest in im.head.
func (im *Image) unpack(ctx context.Context) error {
	for { // until countLayer refuses
		if err := im.peek(); err != nil {
			return err
		}
		c := compressionOf(im.head)
		named := im.mayUnpack(c)
		switch {
		case c == nil && !isTar(im.head), !named && !im.holdsImage(c):
			return nil
		case !named:
			im.sought = im.announced()
		}
		if im.file != nil {
			im.readSource(ctx, io.NewSectionReader(im.file, 0, im.Size), im.Size)
		}
		im.explicit = im.explicit || !named || im.told != ""
		im.unpacked = "." + layerName(c) + im.unpacked
		var err error
		if c != nil {
			im.inner, _ = c.strip(im.inner)
			im.told, _ = c.strip(im.told)
			err = im.decompress(c)
		} else {
			err = im.untar()
		}
		if err != nil {
			return fmt.Errorf("%s: %w", im.Name, err)
		}
	}
}

// peek reads the first bytes of the innermost layer into im.head.
func (im *Image) peek() (err error) {
	var n int
	im.head = make([]byte, headBytes)
	if im.file != nil {
		n, err = im.file.ReadAt(im.head, 0)
	} else {
		var head []byte
		head, err = im.stream.Peek(headBytes)
		n = copy(im.head, head)
	}
	im.head = im.head[:n]
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return fmt.Errorf("%s: %w", im.Name, err)
	case n == 0:
		return fmt.Errorf("%s is empty", im.Name)
	}
	return nil
}

// decompress adds a layer that decompresses the innermost one.
func (im *Image) decompress(c *compression) error {
	if err := im.countLayer(); err != nil {
		return err
	}
	window, err := im.reserveWindow(c)
	if err != nil {
		return err
	}
	r, err := c.open(im.stream, window)
	if err != nil {
		return explain(c.name, err)
	}
	im.decoders++
	if im.decoders > 1 {
		r = &expansion{r: r, source: im.source}
	}
	im.push(&layer{kind: c.name, r: r}, -1)
	return nil
}

// layer explains the errors of a decoder, and repeats the last one.
type layer struct {
	kind string
	r    io.Reader
	err  error
}

func (l *layer) Read(p []byte) (n int, err error) {
	if l.err == nil {
		n, l.err = l.r.Read(p)
		if l.err != nil && !errors.Is(l.err, io.EOF) {
			l.err = explain(l.kind, l.err)
		}
	}
	return n, l.err
}

// layerError is an error as reported by the layer that caused it. Inner layers pass it on unchanged.
type layerError struct{ error }

func (e layerError) Unwrap() error { return e.error }

// explain turns the error of a decoder into advice.
func explain(kind string, err error) error {
	var outer layerError
	switch {
	case errors.As(err, &outer):
		return outer
	case errors.Is(err, xz.ErrMemlimit), errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return layerError{fmt.Errorf("a later part of the %s data needs more memory than its start declares: %s", kind, unpackFirst)}
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF), errors.Is(err, xz.ErrBuf):
		return layerError{fmt.Errorf("the %s data is truncated: %s", kind, again)}
	}
	return layerError{fmt.Errorf("the %s data is damaged (%w): %s", kind, err, again)}
}

// again is the remedy for a truncated or damaged file.
const again = "download or copy the file again"

// gzipMembers reads concatenated gzip members. Like gzip(1), it ignores zeroes that pad the file.
type gzipMembers struct {
	in *bufio.Reader
	z  *gzip.Reader
}

func openGzip(in *bufio.Reader, _ uint64) (io.Reader, error) {
	z, err := gzip.NewReader(in)
	return &gzipMembers{in, z}, err
}

func (g *gzipMembers) Read(p []byte) (int, error) {
	for {
		g.z.Multistream(false)
		n, err := g.z.Read(p)
		if !errors.Is(err, io.EOF) {
			return n, err
		}
		for b := byte(0); b == 0; {
			if b, err = g.in.ReadByte(); err != nil {
				return n, err
			}
		}
		if err := errors.Join(g.in.UnreadByte(), g.z.Reset(g.in)); err != nil || n > 0 {
			return n, err
		}
	}
}
