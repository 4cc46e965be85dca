package imagefile

import (
	"archive/tar"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
)

// headersMax bounds all headers of one member, in bytes. Package tar allows 1 MiB for each kind.
const headersMax = 8 << 20

// The layout of a header, and of the blocks that continue the map of a sparse file in GNU's format.
const (
	tarSizeAt, tarTypeAt = 124, 156
	tarNumber            = 12
	gnuMapAt             = 386
	gnuFirst, gnuFurther = 4, 21 // fragments in the header, and in each further block
)

// tarReader reads the members of an archive. Package tar decodes and checks their headers, but hides where a sparse file has
// holes. So tarReader keeps the bytes of the headers, takes the map from them, and reads the stored data itself.
type tarReader struct {
	in io.Reader
	// at counts the bytes that were read, and rest has those of the current member that remain.
	at   int64
	rest io.Reader
	// headers is nil except while they are being read.
	headers []byte
}

// Read reads the bytes of the archive.
func (t *tarReader) Read(p []byte) (int, error) {
	if len(t.headers) > headersMax {
		return 0, tar.ErrFieldTooLong
	}
	n, err := t.in.Read(p)
	t.at += int64(n)
	if t.headers != nil {
		t.headers = append(t.headers, p[:n]...)
	}
	return n, err
}

// next returns the next member and its stored bytes, or io.EOF. fragments is nil unless it is a sparse file.
func (t *tarReader) next() (h *tar.Header, stored io.Reader, fragments []fragment, err error) {
	if t.rest != nil {
		if _, err := io.Copy(io.Discard, t.rest); err != nil {
			return nil, nil, nil, err
		}
		if _, err := io.CopyN(io.Discard, t, -t.at&(sector-1)); err != nil {
			return nil, nil, nil, err
		}
	}

	r := tar.NewReader(t)
	t.headers = []byte{}
	h, err = r.Next()
	headers := t.headers
	t.headers = nil
	if err != nil && !errors.Is(err, tar.ErrInsecurePath) { // no member is written under its name
		return nil, nil, nil, err
	}

	fragments, size, err := sparseMap(h, headers)
	t.rest = r
	if fragments != nil {
		t.rest = &exactReader{t, size}
	}
	return h, t.rest, fragments, err
}

// exactReader reads a number of bytes, and fails if there are fewer.
type exactReader struct {
	r    io.Reader
	left int64
}

func (e *exactReader) Read(p []byte) (int, error) {
	if e.left == 0 {
		return 0, io.EOF
	}
	n, err := e.r.Read(p[:min(int64(len(p)), e.left)])
	e.left -= int64(n)
	if errors.Is(err, io.EOF) && e.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// sparseMap returns the fragments of a sparse file in order, and the sum of their lengths. It returns nil for any other member.
// headers has all that package tar has read for h.
func sparseMap(h *tar.Header, headers []byte) (fragments []fragment, stored int64, err error) {
	major, minor := h.PAXRecords["GNU.sparse.major"], h.PAXRecords["GNU.sparse.minor"]
	listed := h.PAXRecords["GNU.sparse.map"] // package tar converts version 0.0 to this
	own := ownHeader(headers)
	var numbers []int64
	var mapBytes int
	switch {
	case h.Typeflag == tar.TypeXGlobalHeader:
		return nil, 0, nil
	case len(own) < sector:
		return nil, 0, tar.ErrHeader
	case h.Typeflag == tar.TypeGNUSparse:
		numbers = gnuMap(own)
	case major == "1" && minor == "0": // a count and the numbers, in lines before the data
		mapBytes = len(own) - sector
		count, lines, _ := strings.Cut(string(own[sector:]), "\n")
		numbers = decimals(lines, "\n")
		numbers = numbers[:min(max(2*decimal(count), 0), int64(len(numbers)))]
	case major == "0" && (minor == "0" || minor == "1"), major == "" && minor == "" && listed != "":
		numbers = decimals(listed, ",")
	default:
		return nil, 0, nil
	}

	fragments = []fragment{}
	end := int64(0)
	for i := 0; i+1 < len(numbers); i += 2 {
		offset, length := numbers[i], numbers[i+1]
		if offset < end || length < 0 || length > h.Size-offset {
			return nil, 0, tar.ErrHeader
		}
		end = offset + length
		stored += length
		if length > 0 {
			fragments = append(fragments, fragment{offset, end})
		}
	}
	declared := headerNumber(own[tarSizeAt:])
	if size := h.PAXRecords["size"]; size != "" {
		declared = decimal(size)
	}
	if stored != declared-int64(mapBytes) {
		return nil, 0, errors.New("the map of a sparse file does not match its data")
	}
	return fragments, stored, nil
}

// ownHeader skips the headers that only extend a member's own one.
func ownHeader(headers []byte) []byte {
	extending := []byte{tar.TypeXHeader, tar.TypeGNULongName, tar.TypeGNULongLink}
	for len(headers) >= sector && slices.Contains(extending, headers[tarTypeAt]) {
		size := min(max(headerNumber(headers[tarSizeAt:]), 0), headersMax)
		headers = headers[min(sector+int(size+sector-1)&^(sector-1), len(headers)):]
	}
	return headers
}

// gnuMap returns the offsets and lengths in a header of GNU's format, and in the blocks after it.
func gnuMap(blocks []byte) (numbers []int64) {
	for at, count := gnuMapAt, gnuFirst; len(blocks) >= sector; at, count = 0, gnuFurther {
		for entry := range slices.Chunk(blocks[at:][:count*2*tarNumber], 2*tarNumber) {
			if entry[0] == 0 {
				break
			}
			numbers = append(numbers, headerNumber(entry), headerNumber(entry[tarNumber:]))
		}
		blocks = blocks[sector:]
	}
	return numbers
}

// headerNumber decodes the size or offset at the start of b, which is octal or, from 8 GiB on, binary. Package tar has
// checked it.
func headerNumber(b []byte) int64 {
	if b[0]&0x80 != 0 {
		return int64(be.Uint64(b[tarNumber-8:]))
	}
	digits, _, _ := strings.Cut(strings.Trim(string(b[:tarNumber]), " \x00"), "\x00")
	n, _ := strconv.ParseInt(digits, 8, 64)
	return n
}

// decimal returns a number, or -1 for other text.
func decimal(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return -1
	}
	return n
}

func decimals(text, separator string) (numbers []int64) {
	for field := range strings.SplitSeq(text, separator) {
		numbers = append(numbers, decimal(field))
	}
	return numbers
}
