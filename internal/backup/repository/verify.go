package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// PlanVerify is the first step of a verification.
func (r *Repository) PlanVerify(ctx context.Context, s VerifySpec) (Plan, error) {
	m, err := r.existingManifest(ctx, s.Backup)
	if err != nil {
		return Plan{}, err
	}
	if err := (repairer{r: r, cluster: s.Cluster}).manifest(ctx, s.Backup); err != nil {
		return Plan{}, err
	}
	var plan Plan
	for _, ref := range m.Slices {
		plan.Slices = append(plan.Slices, PlannedSlice{ref.Slice, ref.DataBytes})
	}
	return plan, nil
}

// VerifySlice checks a planned slice. It returns ErrDamaged with the name of an object if the slice cannot be restored.
func (r *Repository) VerifySlice(ctx context.Context, s VerifySpec, slice uint32, p *Progress) error {
	m, err := r.manifest(ctx, s.Backup)
	if err != nil {
		return r.explain(ctx, s.Backup, err)
	}
	var found findings
	if err := found.note(r.verifySlice(ctx, s, m, slice, p, &found)); err != nil || len(found.byName) == 0 {
		return err
	}
	if err := r.confirmDamage(ctx, s.Backup, s.Cluster, &found); err != nil {
		return err
	}
	list := found.sorted()
	if len(list) > 1 {
		return fmt.Errorf("%w (one of %d such objects in slice %d)", list[0], len(list), slice)
	}
	return list[0]
}

func (r *Repository) verifySlice(ctx context.Context, s VerifySpec, m *manifest, slice uint32, p *Progress, found *findings) error {
	share, err := r.pool.reserve(ctx, false)
	if err != nil {
		return err
	}
	defer share.release()
	x, layers, err := r.readLayers(ctx, m, slice)
	if err != nil {
		return err
	}
	for _, l := range layers {
		if err := (repairer{r, s.Cluster, p}).index(ctx, l.indexRef); err != nil {
			return err
		}
	}
	ref, _ := m.slice(slice)
	p.add(0, ref.Size)
	if err := r.lookUpPacks(ctx, x, found); err != nil {
		return err
	}
	if !s.Data {
		p.add(ref.DataBytes, 0)
		return nil
	}
	err = forEach(ctx, requestsMax, slices.Collect(maps.Keys(x.packUse())), func(ctx context.Context, p *pack) error {
		return found.note(r.verifyHeader(ctx, p))
	})
	if err != nil {
		return err
	}
	bad, err := r.findBad(ctx, downloadsMax, r.pool.downloads(x.extents()), func(ctx context.Context, d download) error {
		return r.verifyRecords(ctx, share, d, p)
	})
	for _, cause := range bad {
		found.add(cause)
	}
	return err
}

func (r *Repository) verifyHeader(ctx context.Context, p *pack) error {
	header, err := r.get(ctx, nil, p.Name, 0, headerSize)
	if err == nil && !bytes.Equal(header, r.appendHeader(nil, p.Salt)) {
		return damaged(p.Name, "its header does not match the index")
	}
	return err
}

func (r *Repository) verifyRecords(ctx context.Context, share *share, d download, p *Progress) error {
	return r.fetch(ctx, share, d, p, func(data []byte, _ []uint32) error {
		for _, e := range d {
			size := blockBytes(e.blocks)
			if e.hashed() && contentHash(e.blocks, data[:size]) != e.hash {
				return damaged(e.pack.Name, fmt.Sprintf("the data at offset %d does not match its hash", e.offset))
			}
			data = data[size:]
		}
		return nil
	})
}

// confirmDamage reports what a reader of a backup has found. It returns ErrGone instead if a deletion is the cause.
func (r *Repository) confirmDamage(ctx context.Context, ref Ref, cluster string, found *findings) error {
	list := found.sorted()
	if i := slices.IndexFunc(list, func(d *damageError) bool { return d.missing }); i >= 0 {
		if err := r.explain(ctx, ref, list[i]); !errors.Is(err, ErrDamaged) {
			return err
		}
	}
	return r.reportDamage(ctx, cluster, list)
}

// reportDamage records damaged objects, if the cluster may write. A report makes the next backup list the objects of its
// parent, so that one is enough for all that are missing.
func (r *Repository) reportDamage(ctx context.Context, cluster string, list []*damageError) error {
	if !isHex(cluster) {
		return nil
	}
	var names []string
	missing := false
	for _, d := range list {
		if name, ok := parseObjectName(d.name); ok && (!d.missing || !missing) {
			names = append(names, damageReportName(cluster, name))
			missing = missing || d.missing
		}
	}
	err := forEach(ctx, requestsMax, names, r.putMarker)
	if errors.Is(err, bucket.ErrDenied) || errors.Is(err, bucket.ErrFull) {
		return nil
	}
	return err
}
