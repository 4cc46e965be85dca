package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
)

// ScrubSpec is the input of all steps of a scrub, which reads what the backups of a family in one cluster have stored.
type ScrubSpec struct {
	Cluster, Family string
	// ReadOnly leaves the damage unreported in the repository.
	ReadOnly bool
	// Slices selects the slices. If it is empty, they start at FirstSlice, and have Share of the family's data.
	Slices     []uint32
	FirstSlice uint32
	Share      float64
}

// repairer returns one that does nothing if the scrub may not write.
func (s ScrubSpec) repairer(r *Repository, p *Progress) repairer {
	if s.ReadOnly {
		return repairer{r: r}
	}
	return repairer{r, s.Cluster, p}
}

// ScrubPlan is the plan of a scrub.
type ScrubPlan struct {
	Plan
	// NextSlice is the first slice with data after the planned ones, or 0 if there is none. Share is the part of the
	// family's data that is in the slices before it.
	NextSlice uint32
	Share     float64
}

// Damage is what a step has found in the backups of a family. The zero value means none.
type Damage struct {
	// Cause is one of the errors. The plan of a backup knows either a cause or slices.
	Cause  error
	Slices []uint32
	// Backups are the damaged backups, in ascending order.
	Backups []Span
}

// Span selects the backups with the ids from First to Last.
type Span struct{ First, Last string }

// add adds a damaged backup after all others. previous is the id of the backup before it.
func (d *Damage) add(id, previous string, cause error) {
	d.Cause = cmp.Or(d.Cause, cause)
	if last := len(d.Backups) - 1; last >= 0 && d.Backups[last].Last == previous {
		d.Backups[last].Last = id
	} else {
		d.Backups = append(d.Backups, Span{id, id})
	}
}

// existingBackups returns the manifests of the backups that a scrub reads, oldest first.
func (r *Repository) existingBackups(ctx context.Context, s ScrubSpec) ([]listedManifest, error) {
	if err := checkNames([]string{s.Cluster, s.Family}); err != nil {
		return nil, err
	}
	list, err := r.walkManifests(s.Cluster, s.Family, ScanSpec{}).next(ctx, math.MaxInt)
	slices.Reverse(list)
	return list, err
}

// PlanScrub is the first step of a scrub. It reads all manifests again.
func (r *Repository) PlanScrub(ctx context.Context, s ScrubSpec) (plan ScrubPlan, err error) {
	list, err := r.existingBackups(ctx, s)
	if err != nil {
		return plan, err
	}
	work := slicePlan{}
	total := int64(0)
	last := map[uint32]string{}
	previous := ""
	var repaired Progress
	for _, l := range list {
		if err := s.repairer(r, &repaired).manifest(ctx, l.Ref); err != nil {
			return plan, err
		}
		switch m, err := r.readManifest(ctx, l.Ref, l.stamp); {
		case isMissing(err): // deleted since the listing
		case errors.Is(err, ErrDamaged):
			plan.Damage.add(l.ID, previous, err)
		case err != nil:
			return plan, err
		default:
			for _, ref := range m.Slices {
				size := ref.Size + ref.NewBytes
				switch last[ref.Slice] {
				case ref.Index:
					continue
				case "":
					size = ref.Size + ref.DataBytes
				}
				last[ref.Slice] = ref.Index
				work[ref.Slice] += size
				total += size
			}
		}
		previous = l.ID
	}
	if n := repaired.Spared.Load(); n > 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("%d manifests were damaged, but their second copies are intact: check the storage", n))
	}
	plan.choose(s, work.list(), total)
	return plan, nil
}

// choose selects the slices of a plan. total is the size of all.
func (plan *ScrubPlan) choose(s ScrubSpec, all []PlannedSlice, total int64) {
	plan.Share = 1
	if len(s.Slices) > 0 {
		plan.Slices = slices.DeleteFunc(all, func(p PlannedSlice) bool { return !slices.Contains(s.Slices, p.Slice) })
		return
	}
	var before, planned int64
	for _, p := range all {
		if len(plan.Slices) > 0 && float64(planned) >= s.Share*float64(total) {
			plan.NextSlice = p.Slice
			plan.Share = float64(before) / float64(total)
			return
		}
		before += p.Bytes
		if p.Slice >= s.FirstSlice {
			plan.Slices = append(plan.Slices, p)
			planned += p.Bytes
		}
	}
}

// recordPlace identifies a record.
type recordPlace struct {
	pack   uint64
	offset int
}

// sliceScrub is one attempt at a slice. Each map has the damage of what has been read, or nil for what is intact.
type sliceScrub struct {
	r        *Repository
	share    *share
	progress *Progress
	found    findings
	packs    map[string]error
	repairer repairer
	// layers has the indexes whose copies have been checked.
	layers map[string]bool
	// records has only those of the last index. A record that an index drops does not return in that of a descendant.
	records map[recordPlace]error
}

// ScrubSlice reads the indexes that the backups have for a slice, and once each record that they refer to. It returns the
// backups that would fail a verification of the slice.
func (r *Repository) ScrubSlice(ctx context.Context, s ScrubSpec, slice uint32, p *Progress) (Damage, error) {
	share, err := r.pool.reserve(ctx, false)
	if err != nil {
		return Damage{}, err
	}
	defer share.release()
	list, err := r.existingBackups(ctx, s)
	if err != nil {
		return Damage{}, err
	}
	scrub := &sliceScrub{r: r, share: share, progress: p, packs: map[string]error{}, repairer: s.repairer(r, p), layers: map[string]bool{}}
	indexes := map[string]error{}
	causes := map[string]error{}
	for _, l := range list {
		m, err := r.listedManifest(ctx, l)
		if err != nil && !errors.Is(err, ErrDamaged) { // the plan reports a damaged manifest
			return Damage{}, err
		}
		ref, ok := m.slice(slice)
		if !ok {
			continue
		}
		cause, known := indexes[ref.Index]
		if !known {
			cause = scrub.index(ctx, m, slice)
			if err := scrub.found.note(cause); err != nil {
				return Damage{}, err
			}
			indexes[ref.Index] = cause
		}
		causes[l.ID] = cause
	}
	return scrub.conclude(ctx, s, slice, causes)
}

// index checks the slice of a backup.
func (s *sliceScrub) index(ctx context.Context, m *manifest, slice uint32) error {
	x, layers, err := s.r.readLayers(ctx, m, slice)
	if err != nil {
		return err
	}
	if err := s.repairLayers(ctx, layers); err != nil {
		return err
	}
	ref, _ := m.slice(slice)
	s.progress.add(ref.Size, ref.Size)
	if err := s.checkPacks(ctx, x); err != nil {
		return err
	}
	place := func(p *pack, offset int) recordPlace { return recordPlace{s.r.pool.key(p.Name), offset} }
	next := make(map[recordPlace]error, len(s.records))
	var first error
	var unread []*extent
	for _, e := range x.extents() {
		var blocks uint64
		for _, p := range e.asPieces() {
			at := place(p.pack, int(p.offset))
			cause, read := s.records[at]
			cause = cmp.Or(s.packs[p.pack.Name], cause)
			if !read && cause == nil {
				blocks |= p.used
			}
			next[at] = cause
			s.found.add(cause)
			first = cmp.Or(first, cause)
		}
		if blocks != 0 {
			unread = append(unread, e.patched(e.number, blocks))
		}
	}
	bad, err := s.r.findBad(ctx, downloadsMax, s.r.pool.downloads(unread), func(ctx context.Context, d download) error {
		return s.r.verifyRecords(ctx, s.share, d, s.progress)
	})
	if err != nil {
		return err
	}
	for e, cause := range bad {
		next[place(e.pack, e.offset)] = cause
		s.found.add(cause)
		first = cmp.Or(first, cause)
	}
	s.records = next
	return first
}

// repairLayers checks both instances of the indexes that no earlier backup has.
func (s *sliceScrub) repairLayers(ctx context.Context, layers []layer) error {
	for _, l := range layers {
		if s.layers[l.Index] {
			continue
		}
		if err := s.repairer.index(ctx, l.indexRef); err != nil {
			return err
		}
		s.layers[l.Index] = true
	}
	return nil
}

// checkPacks checks the size and the header of the packs that no earlier index has named.
func (s *sliceScrub) checkPacks(ctx context.Context, x *index) error {
	fresh := slices.DeleteFunc(slices.Collect(maps.Keys(x.packUse())), func(p *pack) bool {
		_, known := s.packs[p.Name]
		return known
	})
	var found findings
	err := forEach(ctx, requestsMax, fresh, func(ctx context.Context, p *pack) error {
		if err := s.r.lookUpPack(ctx, p); err != nil {
			return found.note(err)
		}
		return found.note(s.r.verifyHeader(ctx, p))
	})
	for _, p := range fresh {
		s.packs[p.Name] = nil
	}
	for name, cause := range found.byName {
		s.packs[name] = cause
	}
	return err
}

// conclude reports the damage of the backups that still exist. A prune may have deleted the objects of any other.
func (s *sliceScrub) conclude(ctx context.Context, spec ScrubSpec, slice uint32, causes map[string]error) (d Damage, err error) {
	if len(s.found.byName) == 0 {
		return d, nil
	}
	list, err := s.r.existingBackups(ctx, spec)
	if err != nil {
		return d, err
	}
	previous := ""
	for _, l := range list {
		if cause := causes[l.ID]; cause != nil {
			d.add(l.ID, previous, cause)
			d.Slices = []uint32{slice}
		}
		previous = l.ID
	}
	if d.Cause == nil || spec.ReadOnly {
		return d, nil
	}
	return d, s.r.reportDamage(ctx, spec.Cluster, s.found.sorted())
}
