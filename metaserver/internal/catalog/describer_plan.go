package catalog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/awaited"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// planLife is how long a plan is kept after its last use. That exceeds the time for which a transaction can be in flight.
const planLife = 2 * time.Minute

// rangePlan is a range that a volume is about to get. It is described before it is in the volume's record, so no host writes
// to a place that the copysets do not know of. A plan that is never used leaves an empty range in a description, which is
// harmless.
type rangePlan struct {
	// volume, name, copy, added and nextSnapshot are immutable. Describer.mu guards the rest.
	volume, copy layout.VolumeID
	name         string
	added        layout.Range
	nextSnapshot uint64

	used time.Time
	// stored is set once the copysets have the range. err is the failure of the last attempt.
	stored bool
	err    error
}

// plannedError ends an attempt of a change whose new range has yet to be described.
type plannedError struct{ *rangePlan }

func (plannedError) Error() string { return "the copysets have yet to store the new layout" }

// planOf returns the plan for a volume's next range, or nil. The caller holds d.mu.
func (d *Describer) planOf(v *VolumeRecord) *rangePlan {
	p := d.mu.plans[v.ID]
	if p == nil || p.copy != v.CopyID() || p.added.First != v.chunks() {
		return nil
	}
	return p
}

// planned returns the copysets that an earlier attempt has chosen for a volume's next range, or nil.
func (d *Describer) planned(v *VolumeRecord, added layout.Range) []layout.CopysetID {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.planOf(v); p != nil && p.added.Chunks == added.Chunks {
		return p.added.Copysets
	}
	return nil
}

// plan returns nil if a volume may get a range. Otherwise it has the range described, and returns an error for Growing. The
// caller holds the turn.
func (d *Describer) plan(v *VolumeRecord, added layout.Range) error {
	if !d.required(v) {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.mu.plans[v.ID]
	if p == nil || p.copy != v.CopyID() || !isPrefix([]layout.Range{p.added}, []layout.Range{added}) {
		added.Copysets = slices.Clone(added.Copysets)
		p = &rangePlan{volume: v.ID, copy: v.CopyID(), name: v.Name, added: added, nextSnapshot: d.cat.Snapshots.NextNumber()}
		d.mu.plans[v.ID] = p
	}
	p.used = time.Now()
	if p.stored {
		return nil
	}
	p.err = nil
	d.mu.changed[v.ID] = true
	d.wake()
	return plannedError{p}
}

// Growing calls change, which may enlarge volumes, and calls it again when the copysets have stored the new ranges.
func (d *Describer) Growing(ctx context.Context, change func() error) error {
	for {
		err := change()
		p, planned := errors.AsType[plannedError](err)
		if !planned {
			return err
		}
		if err := d.awaitPlan(ctx, p.rangePlan); err != nil {
			return err
		}
	}
}

// awaitPlan waits until a plan is stored, or an attempt that may have included it has ended.
func (d *Describer) awaitPlan(ctx context.Context, p *rangePlan) error {
	defer awaited.On(ctx, awaited.Named("the copysets of the volume"))()
	began := time.Now()
	var failure error
	err := d.until(ctx, func() bool {
		failure = p.err
		if errors.As(failure, new(unsearchedError)) && time.Since(began) < revokeTimeout { // a new term needs a moment
			return false
		}
		return p.stored || failure != nil || !d.mu.changed[p.volume] && !d.mu.busy[p.volume]
	})
	if err == nil && failure != nil {
		return apierr.New(apierr.Precondition, "volume %q was not enlarged, because its copysets cannot store the new layout: %v", p.name, failure)
	}
	return err
}
