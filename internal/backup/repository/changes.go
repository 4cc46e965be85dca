package repository

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// changes calls f for the ranges from offset to end in which a snapshot may differ from base, which may be nil. It adds
// to Snapshot.Changes what a different size means. The ranges are not sorted, and may overlap.
func changes(ctx context.Context, of, base volumeio.Snapshot, offset, end int64, f func(volumeio.Range) error) error {
	clipped := func(r volumeio.Range) error {
		from := max(r.Offset, offset)
		to := min(r.Offset+r.Length, end)
		if from >= to {
			return nil
		}
		r.Offset, r.Length = from, to-from
		return f(r)
	}
	size := padded(of.Size())
	if offset < min(end, size) {
		if err := of.Changes(ctx, base, offset, min(end, size)-offset, clipped); err != nil {
			return err
		}
	}
	if base == nil || base.Size() == of.Size() {
		return nil
	}
	if common := min(base.Size(), of.Size()); common%blockSize != 0 {
		if err := clipped(volumeio.Range{Offset: padded(common) - blockSize, Length: blockSize, Data: true}); err != nil {
			return err
		}
	}
	return clipped(volumeio.Range{Offset: size, Length: padded(base.Size()) - size})
}

// slicePlan maps the slices that have work to their bytes.
type slicePlan map[uint32]int64

// add adds the slices of a changed range. A range without data matters only where old has data.
func (p slicePlan) add(r volumeio.Range, old *manifest) {
	for at, end := r.Offset, r.Offset+r.Length; at < end; {
		slice := uint32(at / SliceSize)
		next := min(end, (int64(slice)+1)*SliceSize)
		if r.Data || r.Lost {
			p[slice] += next - at
		} else if _, ok := old.slice(slice); ok {
			p[slice] += 0
		}
		at = next
	}
}

func (p slicePlan) list() []PlannedSlice {
	var list []PlannedSlice
	for _, slice := range slices.Sorted(maps.Keys(p)) {
		list = append(list, PlannedSlice{slice, p[slice]})
	}
	return list
}

// survey is what is known about a slice of a snapshot without reading it.
type survey struct {
	// same has the extents that have not changed since the base.
	same index
	// read has the extents that must be read. Those in neither are zeroes.
	read []wanted
	// written and lost have the blocks of each extent that Changes reported as data, and as lost.
	written, lost [sliceExtents]uint64
}

// surveySlice compares a slice with base, whose content is old. If base is nil or gone, all data must be read.
func surveySlice(ctx context.Context, of, base volumeio.Snapshot, old *index, slice uint32) (*survey, error) {
	s, cleared := new(survey), new([sliceExtents]uint64)
	start := extentOffset(slice, 0)
	err := changes(ctx, of, base, start, start+SliceSize, func(r volumeio.Range) error {
		for at, end := int((r.Offset-start)/blockSize), int((padded(r.Offset+r.Length)-start)/blockSize); at < end; {
			n := at / extentBlocks
			next := min(end, (n+1)*extentBlocks)
			blocks := blockRange(at-n*extentBlocks, next-n*extentBlocks)
			if r.Lost {
				s.lost[n] |= blocks
			}
			if r.Data || r.Lost {
				s.written[n] |= blocks
			} else {
				cleared[n] |= blocks
			}
			at = next
		}
		return nil
	})
	if base != nil && errors.Is(err, volumeio.ErrGone) {
		return surveySlice(ctx, of, nil, nil, slice)
	} else if err != nil {
		return nil, err
	}
	for n, blocks := range &s.written {
		if base != nil && old[n] != nil {
			if blocks == 0 && old[n].blocks&cleared[n] == 0 {
				s.same[n] = old[n]
				continue
			}
			blocks |= old[n].blocks &^ cleared[n]
		}
		if blocks != 0 {
			s.read = append(s.read, wanted{n, blocks})
		}
	}
	return s, nil
}
