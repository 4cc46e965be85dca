package repository

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	// A schedule checks the objects of a parent once in each checkPeriod, unless that is cheap: the parent has at most
	// checkAlwaysMax slices, and the objects of its family fit into one page of a listing.
	checkAlwaysMax = 16
	checkPeriod    = 6 * time.Hour
	// reportAgeMax is how much older than a backup a damage report must be to count as repaired by it. It allows for the
	// clock of the bucket. Reports stay forever where nothing can be deleted.
	reportAgeMax = 24 * time.Hour
)

// checkParent returns the slices of a backup's parent that have damaged or missing objects. A complete check lists all
// packs, which is 650 requests for 10 TiB, and so too much for every minute.
func (r *Repository) checkParent(ctx context.Context, b *Backup, parent *manifest) ([]uint32, error) {
	reports, err := r.readDamageReports(ctx, b.Cluster, b.Family)
	if err != nil {
		return nil, err
	}
	reported := slices.ContainsFunc(reports, func(d damageReport) bool { return parent.Taken.Sub(d.written) < reportAgeMax })
	samePeriod := parent.Taken.Truncate(checkPeriod).Equal(b.Taken.Truncate(checkPeriod))
	due := reported || !b.Scheduled || parent.Cluster != b.Cluster || !samePeriod
	keysMax := pageKeys
	if due {
		// A longer listing is mostly of objects that deleted backups have left.
		keysMax += len(parent.Slices) + int(parent.DataBytes/extentSize)
	} else if len(parent.Slices) > checkAlwaysMax {
		return nil, nil
	}
	bad, err := r.damagedSlices(ctx, b.Cluster, parent, keysMax)
	switch {
	case !errors.Is(err, errLongListing):
		return bad, err
	case due:
		return r.lookUpSlices(ctx, b.Cluster, parent)
	}
	return nil, nil
}

// lookUpSlices is damagedSlices with a request for each object that the parent needs, instead of a listing.
func (r *Repository) lookUpSlices(ctx context.Context, cluster string, parent *manifest) ([]uint32, error) {
	reported, err := r.reportedDamage(ctx, cluster, parent.Ref)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var bad []uint32
	err = forEach(ctx, 2, parent.Slices, func(ctx context.Context, ref sliceRef) error {
		err := r.lookUpSlice(ctx, parent, ref, reported)
		if !errors.Is(err, ErrDamaged) {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		bad = append(bad, ref.Slice)
		return nil
	})
	slices.Sort(bad)
	return bad, err
}

// lookUpSlice returns ErrDamaged if an object of a slice is reported, missing or truncated.
func (r *Repository) lookUpSlice(ctx context.Context, m *manifest, ref sliceRef, reported map[string]bool) error {
	x, layers, err := r.readLayers(ctx, m, ref.Slice)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(layers, func(l layer) bool { return l.fromCopy || reported[l.Index] }) {
		return ErrDamaged
	}
	for p := range x.packUse() {
		if reported[p.Name] {
			return ErrDamaged
		}
	}
	var found findings
	err = r.lookUpPacks(ctx, x, &found)
	if err == nil && len(found.sorted()) > 0 {
		return ErrDamaged
	}
	return err
}
