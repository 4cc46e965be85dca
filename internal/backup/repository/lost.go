package repository

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// lostRangesMax limits the ranges of a Loss.
const lostRangesMax = 64

// Loss is the data of a backup that cannot be read. The zero value means none.
type Loss struct {
	// Cause is ErrDamaged with the name of one object.
	Cause error
	// Bytes is the size of all lost ranges. Ranges has the first 64 of them, ordered by offset.
	Bytes  int64
	Ranges []volumeio.Range
}

// Add adds a loss at higher offsets.
func (l *Loss) Add(other Loss) {
	rest := other.Bytes
	for _, r := range other.Ranges {
		l.add(r.Offset, r.Length, other.Cause)
		rest -= r.Length
	}
	l.Bytes += rest
}

// add adds a range after all others.
func (l *Loss) add(offset, length int64, cause error) {
	if length <= 0 {
		return
	}
	l.Cause = cmp.Or(l.Cause, cause)
	l.Bytes += length
	if last := len(l.Ranges) - 1; last >= 0 && l.Ranges[last].Offset+l.Ranges[last].Length == offset {
		l.Ranges[last].Length += length
	} else if len(l.Ranges) < lostRangesMax {
		l.Ranges = append(l.Ranges, volumeio.Range{Offset: offset, Length: length})
	}
}

// lostSlice is the loss of a slice whose index is damaged. Nothing else says which of its blocks have data.
func lostSlice(m *manifest, slice uint32, cause error) (l Loss) {
	start := extentOffset(slice, 0)
	l.add(start, min(SliceSize, m.Size-start), cause)
	return l
}

// badRecords has the records that cannot be read, each with its *damageError.
type badRecords map[*extent]error

// blocks returns the lost blocks of each extent that has some.
func (bad badRecords) blocks() map[int]uint64 {
	lost := map[int]uint64{}
	for e := range bad {
		lost[e.number] |= e.used()
	}
	return lost
}

// intact returns what is left of extents without the lost blocks.
func (bad badRecords) intact(extents []*extent) []*extent {
	lost := bad.blocks()
	var list []*extent
	for _, e := range extents {
		if rest := e.patched(e.number, ^lost[e.number]); rest != nil {
			list = append(list, rest)
		}
	}
	return list
}

// loss returns the lost blocks, which are those of a slice of m.
func (bad badRecords) loss(m *manifest, slice uint32) (l Loss) {
	causes := map[int]error{}
	for e, cause := range bad {
		causes[e.number] = cause
	}
	lost := bad.blocks()
	for _, n := range slices.Sorted(maps.Keys(lost)) {
		for first, count := range blockRuns(lost[n]) {
			offset := extentOffset(slice, n) + int64(first)*blockSize
			l.add(offset, min(int64(count)*blockSize, m.Size-offset), causes[n])
		}
	}
	return l
}

// findBad calls read for each download, at most limit at a time. If that fails in a pack that exists, it calls read for
// each record of the download, so that only the bad ones are lost.
func (r *Repository) findBad(ctx context.Context, limit int, downloads []download, read func(context.Context, download) error) (badRecords, error) {
	var mu sync.Mutex
	bad := badRecords{}
	err := forEach(ctx, limit, downloads, func(ctx context.Context, d download) error {
		found := badRecords{}
		err := read(ctx, d)
		switch {
		case isMissing(err):
			for _, e := range d {
				found[e] = err
			}
		case errors.Is(err, ErrDamaged), errors.Is(err, bucket.ErrUnreadable):
			found, err = readAgain(ctx, r, d[0].pack.Name, d, func(ctx context.Context, e *extent) error { return read(ctx, download{e}) })
			if err != nil {
				return err
			}
		default:
			return err
		}

		mu.Lock()
		defer mu.Unlock()
		maps.Copy(bad, found)
		return nil
	})
	return bad, err
}
