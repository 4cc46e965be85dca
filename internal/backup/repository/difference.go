package repository

import (
	"context"
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
)

// difference is what a restore must change in a slice.
type difference struct {
	// want is the content of the backup, and have that of the volume, with at least the blocks that may have data.
	want, have *index
	// within, if not nil, limits both. All other blocks are equal.
	within *cover
}

var errChanged = errors.New("the volume has changed")

// layerDifference compares a backup with the base by the layers that they do not share, so that a standby does not
// read the indexes of a whole slice every minute. It returns nil if those layers do not tell the difference.
func (r *Repository) layerDifference(ctx context.Context, s RestoreSpec, m *manifest, slice uint32) (*difference, error) {
	d, err := r.compareLayers(ctx, s, m, slice)
	if errors.Is(err, ErrDamaged) || errors.Is(err, volumeio.ErrGone) || errors.Is(err, errChanged) {
		return nil, nil
	}
	return d, err
}

func (r *Repository) compareLayers(ctx context.Context, s RestoreSpec, m *manifest, slice uint32) (*difference, error) {
	ref, _ := m.slice(slice)
	if !ref.layered() {
		return nil, nil
	}
	base, err := r.baseManifest(ctx, &s)
	baseRef, ok := base.slice(slice)
	if !ok {
		return nil, err
	}
	newer, err := r.layersOf(ctx, ref)
	if err != nil {
		return nil, err
	}
	older, err := r.layersOf(ctx, baseRef)
	if err != nil {
		return nil, err
	}
	shared := 0
	for shared < min(len(newer), len(older)) && newer[shared].Index == older[shared].Index {
		shared++
	}
	if shared == 0 {
		return nil, nil
	}
	start := extentOffset(slice, 0)
	if err := changes(ctx, s.Current, s.Base, start, start+SliceSize, func(volumeio.Range) error { return errChanged }); err != nil {
		return nil, err
	}
	want, within, err := r.readUpperLayers(ctx, newer[shared:], slice)
	if err != nil {
		return nil, err
	}
	have, known, err := r.readUpperLayers(ctx, older[shared:], slice)
	if err != nil {
		return nil, err
	}
	for n, blocks := range within {
		if known[n]&^blocks != 0 {
			return nil, nil // the backup takes these blocks from a shared layer
		}
		if unknown := blocks &^ known[n]; unknown != 0 {
			e := &extent{fingerprint: fingerprint{blocks: unknown}, number: n, pieces: have[n].asPieces()}
			if have[n] != nil {
				e.blocks |= have[n].blocks
			}
			have[n] = e
		}
	}
	return &difference{want, have, within}, want.checkSize(ref, m.Size)
}

// layersOf returns the indexes of a slice, oldest first.
func (r *Repository) layersOf(ctx context.Context, ref sliceRef) ([]indexRef, error) {
	head, err := r.summarizeLayer(ctx, ref.indexRef, ref.Slice)
	return append(slices.Clone(head.older), ref.indexRef), err
}

// readUpperLayers returns what some layers say without those below them, and the blocks that they cover.
func (r *Repository) readUpperLayers(ctx context.Context, refs []indexRef, slice uint32) (*index, *cover, error) {
	objects, err := r.readIndexObjects(ctx, refs, slice)
	if err != nil {
		return nil, nil, err
	}
	x, layers, err := stack(objects)
	covers := new(cover)
	for _, l := range layers {
		covers.add(l.covers)
	}
	return x, covers, err
}
