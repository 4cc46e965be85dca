package imagefile

import (
	"errors"
	"fmt"
	"io"
	"sort"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// fragment is the part of a sparse file from one offset up to another, which the archive stores.
type fragment struct{ from, to int64 }

// sparseFile reads a sparse member of an archive, with zeroes for its holes.
type sparseFile struct {
	stored io.Reader
	// fragments are in order, and done of them end at or before at.
	fragments []fragment
	done      int
	at, size  int64
	// zeroes counts the bytes of holes that were read since the last chance to skip them. An archive of 1 KiB can declare
	// exabytes, so they have the same limit as compression within compression.
	zeroes int64
	source *source
}

func (s *sparseFile) Read(p []byte) (n int, err error) {
	next := fragment{s.size, s.size}
	if s.done < len(s.fragments) {
		next = s.fragments[s.done]
	}
	switch {
	case s.at == s.size:
		return 0, io.EOF
	case s.at < next.from:
		return s.readHole(p[:min(int64(len(p)), next.from-s.at)])
	}
	n, err = s.stored.Read(p[:min(int64(len(p)), next.to-s.at)])
	s.at += int64(n)
	if s.at == next.to {
		s.done++
		if errors.Is(err, io.EOF) { // a hole may follow
			err = nil
		}
	}
	return n, err
}

func (s *sparseFile) readHole(p []byte) (int, error) {
	if err := s.source.canceled(); err != nil {
		return 0, layerError{err}
	}
	if s.source.expandsTooFar(s.zeroes) {
		return 0, layerError{fmt.Errorf("a sparse file of %s in the tar archive would have to be read with all its holes: "+
			"if you trust it, unpack the archive (tar -xSf FILE), and specify the disk", format.Size(uint64(s.size)))}
	}
	clear(p)
	s.at += int64(len(p))
	s.zeroes += int64(len(p))
	return len(p), nil
}

// skipStreamHole moves the stream, which is at an offset, to the next block with data if it is a sparse file. It returns the
// new offset.
func (im *Image) skipStreamHole(at int64) int64 {
	s := im.sparse
	if s == nil {
		return at
	}
	s.zeroes = 0
	to := s.size
	if i := sort.Search(len(s.fragments), func(i int) bool { return s.fragments[i].to > at }); i < len(s.fragments) {
		to = s.fragments[i].from &^ (layout.BlockSize - 1)
	}
	if to <= at {
		return at
	}
	_, _ = im.stream.Discard(int(min(to-at, int64(im.stream.Buffered())))) // buffered bytes cannot fail
	s.at = max(s.at, to)
	return to
}
