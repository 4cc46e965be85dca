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

// sliceChanges is what Changes reports about a slice of a snapshot.
type sliceChanges struct {
	// relative means that it was compared with a base. Otherwise written has all its data.
	relative bool
	// written, lost and cleared have the blocks of each extent that were reported as data, as lost, and as without data.
	written, lost, cleared cover
}

// survey is what is known about a slice of a snapshot without reading it.
type survey struct {
	*sliceChanges
	// same has the extents that have not changed since the base.
	same index
	// read has the extents that must be read. Those in neither are zeroes.
	read []wanted
}

// listChanges compares a slice with base, which may be nil or gone.
func listChanges(ctx context.Context, of, base volumeio.Snapshot, slice uint32) (*sliceChanges, error) {
	s := &sliceChanges{relative: base != nil}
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
				s.cleared[n] |= blocks
			}
			at = next
		}
		return nil
	})
	if base != nil && errors.Is(err, volumeio.ErrGone) {
		return listChanges(ctx, of, nil, slice)
	}
	return s, err
}

// cover returns the blocks that may differ from the base.
func (c *sliceChanges) cover() *cover {
	covers := c.written
	covers.add(&c.cleared)
	return &covers
}

// survey applies the changes to the content of the base.
func (c *sliceChanges) survey(old *index) *survey {
	s := &survey{sliceChanges: c}
	for n, blocks := range &c.written {
		if c.relative && old[n] != nil {
			if blocks == 0 && old[n].blocks&c.cleared[n] == 0 {
				s.same[n] = old[n]
				continue
			}
			blocks |= old[n].blocks &^ c.cleared[n]
		}
		if blocks != 0 {
			s.read = append(s.read, wanted{n, blocks})
		}
	}
	return s
}
