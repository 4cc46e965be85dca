package imagefile

import (
	"bytes"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// layersMax bounds the nesting of compression and tar.
	layersMax = 5
	// windowMin is the window that each xz or zstd layer may use, in bytes. It covers all levels of both programs.
	windowMin = 128 << 20
	// windowsMax bounds the windows of all layers together. It covers zstd --long=31, and two ordinary layers.
	windowsMax = 2<<30 + 2*windowMin
	// Compression within compression may yield expansionFree bytes, and expansionMax for each byte of the source. A single
	// layer needs no limit, because its format has one.
	expansionFree, expansionMax = 1 << 30, 1 << 15

	unpackFirst = "if you trust it, unpack it first"
)

// countLayer admits another layer.
func (im *Image) countLayer() error {
	if im.layers == layersMax {
		return fmt.Errorf("it has more than %d layers of compression and tar: %s", layersMax, unpackFirst)
	}
	im.layers++
	return nil
}

// reserveWindow returns the largest window that the decoder of the innermost layer may allocate.
func (im *Image) reserveWindow(c *compression) (uint64, error) {
	if c.window == nil {
		return 0, nil
	}
	head, _ := im.stream.Peek(headBytes) // the stream repeats an error for the decoder
	window := max(c.window(head), windowMin)
	if window > windowsMax-im.windows {
		return 0, fmt.Errorf("unpacking the %s data would take more than %s of memory: %s", c.name, format.Size(windowsMax), unpackFirst)
	}
	im.windows += window
	return window, nil
}

// zstdWindow returns the window of the first frame that has data, or 0.
func zstdWindow(head []byte) uint64 {
	for {
		var h zstd.Header
		switch err := h.Decode(head); {
		case err != nil:
			return 0
		case h.SingleSegment:
			return h.FrameContentSize
		case !h.Skippable:
			return h.WindowSize
		}
		head = head[min(h.HeaderSize+int(h.SkippableSize), len(head)):]
	}
}

// xzWindow returns the dictionary size of the first block, or 0. The header of a block ends with the filter LZMA2, whose
// last byte encodes that size, padding and a CRC32 (The .xz File Format, 3.1 and 5.3.1).
func xzWindow(head []byte) uint64 {
	const blockAt, sizeCodeMax = 12, 40
	if len(head) <= blockAt {
		return 0
	}
	crcAt := blockAt + 4*int(head[blockAt])
	fields := bytes.TrimRight(head[blockAt:min(crcAt, len(head))], "\x00")
	if !has(fields, max(len(fields)-3, 0), "\x21\x01") || len(fields) < 3 {
		return 0
	}
	code := min(fields[len(fields)-1], sizeCodeMax)
	return uint64(2+code&1) << (code/2 + 11)
}

// expandsTooFar reports whether a layer has yielded too many bytes for those that were read from the source.
func (s *source) expandsTooFar(yielded int64) bool {
	return (yielded-expansionFree)/expansionMax > s.read
}

// expansion fails once a decoder has yielded too much for the bytes that were read from the source. The ratios of
// nested layers multiply, so that a few KiB could take days to unpack.
type expansion struct {
	r       io.Reader
	source  *source
	yielded int64
}

func (e *expansion) Read(p []byte) (int, error) {
	if e.source.expandsTooFar(e.yielded) {
		return 0, layerError{fmt.Errorf("it is compressed several times, and its first %s expand to more than %s: %s",
			format.Size(uint64(e.source.read)), format.Size(uint64(e.yielded)), unpackFirst)}
	}
	n, err := e.r.Read(p)
	e.yielded += int64(n)
	return n, err
}
