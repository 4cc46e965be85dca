package repository

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// baseManifest returns the manifest of the base, or nil if the base cannot be used. A deleted backup will do.
func (r *Repository) baseManifest(ctx context.Context, s *RestoreSpec) (*manifest, error) {
	if s.Current != nil && s.Base != nil && s.BaseBackup.check() == nil {
		m, err := r.manifest(ctx, s.BaseBackup)
		if err == nil && m.Size <= s.Base.Size() {
			return m, nil
		}
		if err != nil && !errors.Is(err, ErrDamaged) {
			return nil, err
		}
	}
	s.Base = nil
	return nil, nil
}

func (s *RestoreSpec) checkSize(m *manifest) error {
	if s.Size < m.Size {
		return fmt.Errorf("%w: the backup has %d bytes, and the destination only %d", ErrInvalid, m.Size, s.Size)
	}
	return nil
}

// PlanRestore is the first step of a restore.
func (r *Repository) PlanRestore(ctx context.Context, s RestoreSpec) (Plan, error) {
	m, err := r.existingManifest(ctx, s.Backup)
	if err != nil {
		return Plan{}, err
	}
	if err := s.checkSize(m); err != nil {
		return Plan{}, err
	}
	base, err := r.baseManifest(ctx, &s)
	if err != nil {
		return Plan{}, err
	}
	work, err := planRestore(ctx, s, m, base)
	if base != nil && errors.Is(err, volumeio.ErrGone) {
		s.Base = nil
		work, err = planRestore(ctx, s, m, nil)
	}
	return Plan{Slices: work.list()}, err
}

func planRestore(ctx context.Context, s RestoreSpec, m, base *manifest) (slicePlan, error) {
	work := slicePlan{}
	if s.Current != nil {
		err := changes(ctx, s.Current, s.Base, 0, padded(s.Size), func(r volumeio.Range) error {
			work.add(r, base)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	for _, ref := range m.Slices {
		if old, ok := base.slice(ref.Slice); !ok {
			work[ref.Slice] = ref.DataBytes
		} else if old.Index != ref.Index {
			work[ref.Slice] = min(ref.DataBytes, work[ref.Slice]+ref.NewBytes)
		}
	}
	if base != nil {
		for _, old := range base.Slices {
			if _, ok := m.slice(old.Slice); !ok {
				work[old.Slice] = 0
			}
		}
	}
	maps.DeleteFunc(work, func(slice uint32, _ int64) bool { return extentOffset(slice, 0) >= s.Size })
	return work, nil
}

// RestoreSlice gives a planned slice the content of the backup. Every attempt writes the same data. Data that cannot be
// read is ErrDamaged, unless s.Lost is set.
func (r *Repository) RestoreSlice(ctx context.Context, s RestoreSpec, slice uint32, p *Progress) error {
	m, err := r.manifest(ctx, s.Backup)
	if err != nil {
		return r.explain(ctx, s.Backup, err)
	}
	var found findings
	lost, err := r.restoreSlice(ctx, s, m, slice, p, &found)
	if err != nil {
		return r.explain(ctx, s.Backup, err)
	}
	if err := r.confirmDamage(ctx, s.Backup, s.Cluster, &found); err != nil {
		return err
	}
	if s.Lost == nil {
		return lost.Cause
	}
	s.Lost.Add(lost)
	return nil
}

func (r *Repository) restoreSlice(ctx context.Context, s RestoreSpec, m *manifest, slice uint32, p *Progress, found *findings) (Loss, error) {
	share, err := r.pool.reserve(ctx, false)
	if err != nil {
		return Loss{}, err
	}
	defer share.release()
	if err := s.checkSize(m); err != nil {
		return Loss{}, err
	}
	d, lost, err := r.findDifference(ctx, share, s, m, slice, found)
	if d == nil {
		return lost, err
	}
	bad, err := r.copyIntact(ctx, share, slice, d.want.missingIn(d.have), s.To.Write, p)
	if err != nil {
		return Loss{}, err
	}
	lost.Add(bad.loss(m, slice))
	for e, cause := range bad {
		found.add(cause)
		d.have[e.number] = &extent{fingerprint: fingerprint{blocks: allBlocks}}
		d.want[e.number] = d.want[e.number].patched(e.number, ^e.used())
	}
	return lost, forEach(ctx, downloadsMax, d.rangesToZero(slice, padded(s.Size)), func(ctx context.Context, z volumeio.Range) error {
		return s.To.Zero(ctx, z.Offset, z.Length)
	})
}

// findDifference returns nil after an error, and if the slice is lost and the restore must not continue without it.
func (r *Repository) findDifference(ctx context.Context, share *share, s RestoreSpec, m *manifest, slice uint32, found *findings) (*difference, Loss, error) {
	d, err := r.layerDifference(ctx, s, m, slice)
	if err != nil {
		return nil, Loss{}, err
	}
	if d != nil {
		return d, Loss{}, nil
	}
	var lost Loss
	want, err := r.readIndex(withFreshVerdicts(ctx), m, slice)
	if errors.Is(err, ErrDamaged) {
		lost = lostSlice(m, slice, err)
		want = new(index)
	}
	if err := found.note(err); err != nil || lost.Cause != nil && s.Lost == nil {
		return nil, lost, err
	}
	have, err := r.currentContent(ctx, share, s, slice, want)
	if err != nil {
		return nil, Loss{}, err
	}
	return &difference{want: want, have: have}, lost, nil
}

// currentContent returns the volume's extents. One that has changed since the base has the blocks that may have data, and
// the pieces of want that it is known to have.
func (r *Repository) currentContent(ctx context.Context, share *share, s RestoreSpec, slice uint32, want *index) (*index, error) {
	if s.Current == nil {
		return new(index), nil
	}
	base, err := r.baseManifest(ctx, &s)
	if err != nil {
		return nil, err
	}
	old, err := r.readIndex(ctx, base, slice)
	if errors.Is(err, ErrDamaged) {
		s.Base = nil
	} else if err != nil {
		return nil, err
	}
	changed, err := listChanges(ctx, s.Current, s.Base, slice)
	if err != nil {
		return nil, err
	}
	survey := changed.survey(old)
	have := &survey.same
	for _, w := range survey.read {
		have[w.number] = &extent{fingerprint: fingerprint{blocks: w.blocks}}
	}
	// Reading is worthwhile only where the content can be equal.
	compare := slices.DeleteFunc(survey.read, func(w wanted) bool {
		return !want[w.number].comparable(w.blocks) || survey.lost[w.number] != 0
	})
	known := r.newComparer(want)
	return have, forEach(ctx, readsMax, r.pool.batches(compare), func(ctx context.Context, batch []wanted) error {
		buffer, put, err := share.work.get(ctx)
		if err != nil {
			return err
		}
		defer put()
		err = readBatch(ctx, s.Current, slice, batch, buffer, func(n int, content fingerprint, data []byte, _ bool) error {
			equal, err := known.equal(ctx, n, content, data)
			have[n].pieces = want[n].patched(n, equal).asPieces()
			return err
		})
		if errors.Is(err, volumeio.ErrLost) {
			return nil // the extents are overwritten
		}
		return err
	})
}

// rangesToZero returns the runs of blocks below end that must be zeroes and may have data.
func (d *difference) rangesToZero(slice uint32, end int64) []volumeio.Range {
	var list []volumeio.Range
	for n, e := range d.have {
		if e == nil {
			continue
		}
		zeroes := allBlocks
		if d.within != nil {
			zeroes = d.within[n]
		}
		if d.want[n] != nil {
			zeroes &^= d.want[n].blocks
		}
		for first, count := range blockRuns(zeroes) {
			offset := extentOffset(slice, n) + int64(first)*blockSize
			length := min(int64(count)*blockSize, end-offset)
			if length <= 0 || e.blocks&blockRange(first, first+count) == 0 {
				continue
			}
			if last := len(list) - 1; last >= 0 && list[last].Offset+list[last].Length == offset {
				list[last].Length += length
			} else {
				list = append(list, volumeio.Range{Offset: offset, Length: length})
			}
		}
	}
	return list
}
