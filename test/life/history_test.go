package life

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	blockSize = 4096
	// blocksMax is the largest size of a volume, in blocks.
	blocksMax = 256
)

// stamp identifies the content of a block. It is the number of the write, or one of the constants.
type stamp uint32

const (
	zeros stamp = 0
	// unreadable is a block whose read fails with MEDIUM ERROR.
	unreadable stamp = math.MaxUint32
	// garbage is content that no host has written to that block.
	garbage stamp = math.MaxUint32 - 1
)

func (s stamp) String() string {
	switch s {
	case zeros:
		return "zeros"
	case unreadable:
		return "a read error"
	case garbage:
		return "data that was never written there"
	}
	return fmt.Sprintf("write %d", uint32(s))
}

// content returns the bytes that a write stores in a block. Those of every third write can be compressed.
func (s stamp) content(block int) []byte {
	data := make([]byte, blockSize)
	if s == zeros {
		return data
	}
	binary.BigEndian.PutUint32(data, uint32(s))
	binary.BigEndian.PutUint32(data[4:], uint32(block))
	end := blockSize
	if s%3 == 0 {
		end = 64
	}
	rand.NewChaCha8([32]byte(data)).Read(data[8:end])
	return data
}

// stampsOf identifies the blocks in data, which begins at the block first.
func stampsOf(data []byte, first int) (stamps []stamp) {
	for block := range slices.Chunk(data, blockSize) {
		s := stamp(binary.BigEndian.Uint32(block))
		if s == unreadable || !bytes.Equal(block, s.content(first+len(stamps))) {
			s = garbage
		}
		stamps = append(stamps, s)
	}
	return stamps
}

// image has the stamps that each block may have.
type image [blocksMax][]stamp

// imageOf returns an image whose first blocks have one stamp, and whose others are zeros.
func imageOf(s stamp, blocks int) *image {
	var im image
	for block := range im {
		im[block] = []stamp{s}
	}
	return im.cut(blocks)
}

// cut returns a copy with zeros from a block on.
func (im image) cut(blocks int) *image {
	for block := blocks; block < blocksMax; block++ {
		im[block] = []stamp{zeros}
	}
	return &im
}

// or returns a copy in which each block may also have the given stamp.
func (im image) or(s stamp) *image {
	for block, stamps := range im {
		im[block] = append(slices.Clone(stamps), s)
	}
	return &im
}

// never is a time after the end of the test.
var never = time.Date(2200, time.January, 1, 0, 0, 0, 0, time.UTC)

// change sets some blocks to one of their stamps in an image, at some instant from start to end.
type change struct {
	first, count int
	to           *image
	start, end   time.Time
	// certain is set if the change is known to have taken effect.
	certain bool
	// accepted is when the administrator accepted that a salvage has taken data back in time. It is zero for other changes.
	accepted time.Time
}

// history has the changes of a volume, in the order of their starts.
type history []*change

// begin adds a change that starts now and has not ended.
func (h *history) begin(first, count int, to *image) *change {
	c := &change{first: first, count: count, to: to, start: time.Now(), end: never}
	*h = append(*h, c)
	return c
}

func (c *change) covers(block int) bool { return block >= c.first && block < c.first+c.count }

// during returns what the volume may have held at some instant between two times. It leaves out the results of a salvage
// that had not been accepted by a third time.
func (h history) during(from, to, accepted time.Time) *image {
	var im image
	for block := range im {
		var overwritten time.Time // changes that ended before it are gone
		for _, c := range slices.Backward(h) {
			if !c.covers(block) || c.start.After(to) || c.accepted.After(accepted) || c.end.Before(overwritten) {
				continue
			}
			im[block] = append(im[block], c.to[block]...)
			if c.certain && c.end.Before(from) && c.start.After(overwritten) {
				overwritten = c.start
			}
		}
		slices.Sort(im[block])
		im[block] = slices.Compact(im[block])
	}
	return &im
}

// now returns what the volume may hold now.
func (h history) now() *image { return h.during(time.Now(), time.Now(), never) }
