//go:build e2e

package faults

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// backupSlice and backupExtent are the units of the backup format.
	backupSlice, backupExtent = int64(4 << 30), 256 << 10
	imageSector               = 512
)

// sparseImage is the expected content of a volume, a snapshot or a backup.
type sparseImage struct {
	size int64
	// sectors has the sectors that are not zero, by offset. Their content never changes, so copies share it.
	sectors map[int64][]byte
}

func newSparseImage(size int64) sparseImage { return sparseImage{size, map[int64][]byte{}} }

func (m sparseImage) clone() sparseImage { return sparseImage{m.size, maps.Clone(m.sectors)} }

// write takes ownership of data.
func (m sparseImage) write(offset int64, data []byte) {
	for sector := range slices.Chunk(data, imageSector) {
		m.sectors[offset] = sector
		if bytes.Count(sector, []byte{0}) == imageSector {
			delete(m.sectors, offset)
		}
		offset += imageSector
	}
}

func (m sparseImage) read(offset, length int64) []byte {
	data := make([]byte, length)
	for i := int64(0); i < length; i += imageSector {
		copy(data[i:], m.sectors[offset+i])
	}
	return data
}

// compare checks the extents at the offsets, and all others in which the image has data.
func (m sparseImage) compare(offsets []int64, read func(data []byte, offset int64) error) error {
	for offset := range m.sectors {
		offsets = append(offsets, offset-offset%backupExtent)
	}
	slices.Sort(offsets)
	for _, offset := range slices.Compact(offsets) {
		got := make([]byte, min(backupExtent, m.size-offset))
		if err := read(got, offset); err != nil {
			return err
		}
		if want := m.read(offset, int64(len(got))); !bytes.Equal(got, want) {
			i := 0
			for got[i] == want[i] {
				i++
			}
			return fmt.Errorf("wrong data: byte %d of %d is %#x, want %#x", offset+int64(i), m.size, got[i], want[i])
		}
	}
	return nil
}

// compareFile checks every byte of a file. It skips only the holes in which the image has no data either.
func (m sparseImage) compareFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if size, err := f.Seek(0, io.SeekEnd); err != nil || size != m.size {
		return errors.Join(fmt.Errorf("the image has %d bytes, want %d", size, m.size), err)
	}
	var offsets []int64
	for next := int64(0); ; next += backupExtent {
		if next, err = f.Seek(next, unix.SEEK_DATA); errors.Is(err, syscall.ENXIO) {
			break
		} else if err != nil {
			return err
		}
		next -= next % backupExtent
		offsets = append(offsets, next)
	}
	return m.compare(offsets, func(data []byte, offset int64) error {
		_, err := f.ReadAt(data, offset)
		return err
	})
}

// borders returns the offsets around which the tests write: the start of each slice, and the end.
func (m sparseImage) borders() (offsets []int64) {
	for offset := int64(0); offset < m.size; offset += backupSlice {
		offsets = append(offsets, offset)
	}
	return append(offsets, m.size)
}

// randomRange returns a range of whole units near a border, or an empty one if the image is smaller than a unit.
func (m sparseImage) randomRange(rnd *rand.Rand, unit, lengthMax int64) (offset, length int64) {
	borders := m.borders()
	units := m.size / unit
	first := (borders[rnd.IntN(len(borders))] + rnd.Int64N(4*backupExtent) - 2*backupExtent) / unit
	first = max(min(first, units-1), 0)
	return first * unit, min(1+rnd.Int64N(lengthMax/unit), units-first) * unit
}

// randomData returns bytes that are random below limit. With a low limit, they are compressible.
func randomData(rnd *rand.Rand, length int64, limit int) []byte {
	data := make([]byte, length)
	own := rand.New(rand.NewPCG(rnd.Uint64(), 0))
	for i := range data {
		data[i] = byte(own.IntN(limit))
	}
	return data
}
