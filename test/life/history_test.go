package life

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const (
	blockSize  = 4096
	sectorSize = 512
	// allBlocks is the count of a change that replaces a whole volume.
	allBlocks = math.MaxInt32
)

// stamp identifies the content of a block. It is one of the constants, or has the number of a write in its lower half.
// The upper half is the value of the counter for a COMPARE AND WRITE, and otherwise 0.
type stamp uint64

const (
	zeros stamp = 0
	// unreadable is a block whose read fails with MEDIUM ERROR.
	unreadable stamp = math.MaxUint64
	// garbage is content that no host has written to that block.
	garbage stamp = math.MaxUint64 - 1
)

func (s stamp) counter() uint32 { return uint32(s >> 32) }

func (s stamp) withCounter(n uint32) stamp { return s | stamp(n)<<32 }

func (s stamp) String() string {
	switch {
	case s == zeros:
		return "zeros"
	case s == unreadable:
		return "a read error"
	case s == garbage:
		return "data that was never written there"
	case s.counter() > 0:
		return fmt.Sprintf("write %d (counter %d)", uint32(s), s.counter())
	}
	return fmt.Sprintf("write %d", uint32(s))
}

// content returns the bytes that a write stores in a block. Those of every third write can be compressed.
func (s stamp) content(block int) []byte {
	data := make([]byte, blockSize)
	if s == zeros {
		return data
	}
	binary.BigEndian.PutUint64(data, uint64(s))
	binary.BigEndian.PutUint32(data[8:], uint32(block))
	end := blockSize
	if s%3 == 0 || s.counter() > 0 {
		end = 64
	}
	rand.NewChaCha8([32]byte(data)).Read(data[12:end])
	chooseChecksum(data, block)
	return data
}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	// zeroBodyChecksum is the CRC32C of a block of zeros without its last four bytes.
	zeroBodyChecksum = crc32.Checksum(make([]byte, blockSize-crc32.Size), castagnoli)
)

// The remainder of a block's number by checksumKinds selects the CRC32C of its versions.
const (
	// differentChecksums is for ordinary data.
	differentChecksums = iota
	// equalChecksums is for blocks that end in their own CRC32C, as ext4's superblock does. They all have the same one.
	equalChecksums
	// checksumOfZeros is for blocks whose CRC32C is also that of an unmapped block.
	checksumOfZeros
	checksumKinds
)

// chooseChecksum sets the last four bytes of a block's data, so that it has the CRC32C for the block's number.
func chooseChecksum(data []byte, block int) {
	body := data[:blockSize-crc32.Size]
	switch block % checksumKinds {
	case equalChecksums:
		binary.LittleEndian.PutUint32(data[len(body):], crc32.Checksum(body, castagnoli))
	case checksumOfZeros:
		binary.LittleEndian.PutUint32(data[len(body):], crc32.Checksum(body, castagnoli)^zeroBodyChecksum)
	}
}

func contentOf(s stamp, first, count int) []byte {
	data := make([]byte, 0, count*blockSize)
	for block := first; block < first+count; block++ {
		data = append(data, s.content(block)...)
	}
	return data
}

// stampsOf identifies the blocks in data, which begins at the block first.
func stampsOf(data []byte, first int) (stamps []stamp) {
	for block := range slices.Chunk(data, blockSize) {
		s := stamp(binary.BigEndian.Uint64(block))
		length := blockSize
		if s.counter() > 0 { // a COMPARE AND WRITE may replace only one sector
			length = sectorSize
		}
		if s == unreadable || !bytes.Equal(block[:length], s.content(first + len(stamps))[:length]) {
			s = garbage
		}
		stamps = append(stamps, s)
	}
	return stamps
}

func TestVersionsWithEqualChecksumsDiffer(t *testing.T) {
	versions := []stamp{zeros, 1, 2, 3, 6}
	wantChecksums := map[int]int{differentChecksums: len(versions), equalChecksums: 2, checksumOfZeros: 1}
	for block := range 2 * checksumKinds {
		checksums := map[uint32]bool{}
		for _, s := range versions {
			data := s.content(block)
			checksums[crc32.Checksum(data, castagnoli)] = true
			got := stampsOf(data, block)[0]
			if got != s {
				t.Errorf("block %d with %v is taken for %v", block, s, got)
			}
		}
		want := wantChecksums[block%checksumKinds]
		if len(checksums) != want {
			t.Errorf("the versions of block %d have %d different checksums, want %d", block, len(checksums), want)
		}
	}
}

// image has the stamps that each block may have. Its last element also stands for all further blocks.
type image [][]stamp

func (im image) at(block int) []stamp { return im[min(block, len(im)-1)] }

// imageOf returns an image whose first blocks have one stamp, and whose others are zeros.
func imageOf(s stamp, blocks int) image { return image{{s}}.cut(blocks) }

// cut returns a copy with zeros from a block on.
func (im image) cut(blocks int) (out image) {
	for block := range blocks {
		out = append(out, im.at(block))
	}
	return append(out, []stamp{zeros})
}

// or returns a copy in which each block may also have the given stamp.
func (im image) or(s stamp) (out image) {
	for _, stamps := range im {
		out = append(out, append(slices.Clone(stamps), s))
	}
	return out
}

// never is a time after the end of the test.
var never = time.Date(2200, time.January, 1, 0, 0, 0, 0, time.UTC)

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// change sets some blocks to one of their stamps in an image, at some instant from start to end.
type change struct {
	first, count int
	to           image
	start, end   time.Time
	// certain is set if the change is known to have taken effect, and void if it must not have.
	certain, void bool
	// byHost is set for a host's command, whose image has one stamp. observed is set for the result of a read.
	byHost, observed bool
	// accepted is when the administrator accepted that a salvage has taken data back in time. It is zero for other changes.
	accepted time.Time
}

func (c *change) covers(block int) bool {
	return !c.void && block >= c.first && block < c.first+c.count
}

// history has the changes of a volume, in the order of their starts.
type history []*change

func (h *history) add(c *change) *change {
	at := len(*h)
	for at > 0 && (*h)[at-1].start.After(c.start) {
		at--
	}
	*h = slices.Insert(*h, at, c)
	return c
}

// replace adds a change of the whole volume that starts now and has not ended.
func (h *history) replace(to image) *change {
	return h.add(&change{count: allBlocks, to: to, start: time.Now(), end: never})
}

// during returns what the volume may have held at some instant between two times. It leaves out the results of a salvage
// that had not been accepted by a third time.
func (h history) during(from, to, accepted time.Time) image {
	blocks := 0
	for _, c := range h {
		blocks = max(blocks, len(c.to))
		if c.count != allBlocks {
			blocks = max(blocks, c.first+c.count+1)
		}
	}
	return h.rangeDuring(0, blocks, from, to, accepted)
}

// rangeDuring is like during, but only a range of the result is valid.
func (h history) rangeDuring(first, count int, from, to, accepted time.Time) image {
	im := make(image, first+count)
	overwritten := make([]time.Time, first+count) // changes that ended before it are gone
	for _, c := range slices.Backward(h) {
		if c.void || c.start.After(to) || c.accepted.After(accepted) {
			continue
		}
		finished := c.certain && c.end.Before(from)
		for block := max(first, c.first); block < min(len(im), c.first+c.count); block++ {
			if c.end.Before(overwritten[block]) {
				continue
			}
			im[block] = append(im[block], c.to.at(block)...)
			if finished && c.start.After(overwritten[block]) {
				overwritten[block] = c.start
			}
		}
	}
	for block := first; block < len(im); block++ {
		slices.Sort(im[block])
		im[block] = slices.Compact(im[block])
	}
	return im
}

// now returns what the volume may hold now.
func (h history) now() image { return h.during(time.Now(), time.Now(), never) }

// newestWrite returns the last write of a host whose data is among the blocks of a whole volume, or nil.
func (h history) newestWrite(blocks []stamp) *change {
	for _, c := range slices.Backward(h) {
		if !c.byHost || c.to.at(0)[0] == zeros || c.first >= len(blocks) {
			continue
		}
		if slices.Contains(blocks[c.first:min(c.first+c.count, len(blocks))], c.to.at(0)[0]) {
			return c
		}
	}
	return nil
}

// isOverwrite reports whether a write goes only to blocks that hosts have filled since a time.
func (h history) isOverwrite(write *change, since time.Time) bool {
	for block := write.first; block < write.first+write.count; block++ {
		if !h.isFilled(block, since, write.start) {
			return false
		}
	}
	return true
}

// isFilled reports whether a host has written a block between two times, and nothing can have discarded it since.
func (h history) isFilled(block int, from, to time.Time) bool {
	var written time.Time
	for _, c := range slices.Backward(h) {
		if c.observed || !c.covers(block) || c.end.Before(written) {
			continue
		}
		if !c.byHost || c.to.at(0)[0] == zeros {
			return false
		}
		if c.certain && c.end.Before(to) {
			written = latest(written, c.start)
		}
	}
	return written.After(from)
}
