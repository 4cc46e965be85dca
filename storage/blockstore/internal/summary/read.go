package summary

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extentmap"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var (
	// ErrNone means that the index has no summary, or one that was not maintained.
	ErrNone = errors.New("the index has no summary, because it was last used by another release or had no space for one")
	// ErrInvalid means that the summary contradicts itself or the data file.
	ErrInvalid = errors.New("the summary of the index is not valid")
)

// Summary is a summary that was read from the index, or derived from its leaves.
type Summary struct {
	// Used has the blocks in use. It belongs to Journal, if there is one.
	Used allocator.Bitmap
	// Maps has the summary of each copyset, by incarnation.
	Maps map[uint64]extentmap.Summary
	// Surplus is the number of blocks in Used that no leaf has.
	Surplus uint64
	// Journal continues a summary that was read.
	Journal *Journal
}

// Read reads the summary of the given incarnations, for a data file of size blocks. It returns ErrNone, ErrInvalid, or
// an error of the index.
func Read(x *disk.Index, size extent.Addr, incarnations []uint64) (*Summary, error) {
	switch v, err := x.Value(MarkerKey()); {
	case err != nil:
		return nil, err
	case !bytes.Equal(v, markerValue()):
		return nil, ErrNone
	}
	s := &Summary{Used: allocator.NewBitmap(size), Maps: make(map[uint64]extentmap.Summary)}
	s.Journal = &Journal{used: s.Used}
	for _, n := range incarnations {
		s.Maps[n] = extentmap.NewSummary()
	}
	it, err := x.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{KeyMap}, UpperBound: []byte{keyEntry + 1}})
	if err != nil {
		return nil, disk.WrapIndex(err)
	}
	var invalid error
	for ok := it.First(); ok && invalid == nil; ok = it.Next() {
		invalid = s.read(it.Key(), it.Value())
	}
	if err := it.Close(); err != nil {
		return nil, disk.WrapIndex(err)
	}
	if invalid == nil {
		invalid = s.count(size)
	}
	if invalid != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, invalid)
	}
	return s, nil
}

// read adds a key. The pages come before the journal.
func (s *Summary) read(k, v []byte) error {
	if len(k) < numberKeyLen {
		return fmt.Errorf("key %x is too short", k)
	}
	n := binary.BigEndian.Uint64(k[1:])
	switch k[0] {
	case keyPage:
		return s.Journal.readPage(n, v)
	case keyEntry:
		return s.Journal.replay(n, v)
	}
	m, ok := s.Maps[n]
	switch {
	case !ok: // left over from a crash
	case len(k) == volumeKeyLen && len(v) == 16:
		m.Counts[volumeOf(k)] = extentmap.Counts{Usage: int64(binary.LittleEndian.Uint64(v)), Kept: int64(binary.LittleEndian.Uint64(v[8:]))}
	case len(k) == chunkKeyLen && len(v) > 0 && len(v)%8 == 0:
		present := make([]uint64, len(v)/8)
		readWords(present, v)
		m.Present[layout.ChunkID{Volume: volumeOf(k), Index: binary.BigEndian.Uint32(k[volumeKeyLen:])}] = present
	default:
		return fmt.Errorf("key %x has a value of %d bytes", k, len(v))
	}
	return nil
}

func volumeOf(k []byte) layout.VolumeID {
	return layout.VolumeID(binary.BigEndian.Uint64(k[numberKeyLen:]))
}

func readWords(to []uint64, v []byte) {
	for i := range len(v) / 8 {
		to[i] = binary.LittleEndian.Uint64(v[8*i:])
	}
}

// count compares the bitmap with the counts, which are maintained independently, and sets Surplus.
func (s *Summary) count(size extent.Addr) error {
	var counted uint64
	for _, m := range s.Maps {
		counted += m.Blocks()
	}
	used := s.Used.Count()
	switch {
	case s.Journal.next == 0:
		return errors.New("it has no journal")
	case s.Used.Has(0) || s.Used.End() > size:
		return errors.New("it has blocks outside the data file")
	case used < counted:
		return fmt.Errorf("it has %d blocks in use, but the volumes have %d", used, counted)
	}
	s.Surplus = used - counted
	return nil
}

// Check returns *extent.CorruptError if s contradicts leaves, the summary that was derived from the leaves.
func (s *Summary) Check(leaves *Summary) error {
	for n, m := range leaves.Maps {
		if err := s.Maps[n].Compare(m); err != nil {
			return &extent.CorruptError{What: fmt.Sprintf("index: summary of incarnation %d", n), Err: err}
		}
	}
	if b, ok := slices.Clone(s.Used).Subtract(leaves.Used); !ok {
		return &extent.CorruptError{What: fmt.Sprintf("index: block %d is in use, but free in the summary", b)}
	}
	return nil
}
