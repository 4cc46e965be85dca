package repository

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

const (
	// recordsMax bounds the prune records of a family where they cannot be deleted.
	recordsMax = 8
	// deletionsMax is the number of objects that a prune collects before it deletes them.
	deletionsMax = 1 << 15
	// refusalsMax is the number of refused deletions after which a prune that has deleted nothing stops trying.
	refusalsMax = 32
)

type prune struct {
	r        *Repository
	spec     PruneSpec
	progress *Progress
	// recorded means that this prune wrote a record.
	recorded bool

	succeeded, refused atomic.Int64

	mu     sync.Mutex
	result PruneResult
}

// Prune deletes backups of a family in one cluster, and then that cluster's objects that no backup of any cluster
// refers to. It keeps whatever a manifest or index that it cannot read might name, and warns about it.
func (r *Repository) Prune(ctx context.Context, s PruneSpec, progress *Progress) (PruneResult, error) {
	if err := checkNames([]string{s.Cluster, s.Family}, slices.Concat([]string{s.Before}, s.Delete, s.Keep)...); err != nil {
		return PruneResult{}, err
	}

	p := &prune{r: r, spec: s, progress: progress}
	err := p.writeTombstones(ctx)
	full := errors.Is(err, bucket.ErrFull)
	if full {
		err = p.makeRoom(ctx)
	}

	if err == nil && (full || !s.TombstonesOnly) {
		err = p.collect(ctx)
	}
	return p.result, err
}

// collect deletes the objects that nothing needs.
func (p *prune) collect(ctx context.Context) error {
	// A new record is written only if the surplus ones can be deleted, so that their number stays bounded.
	records, err := p.r.readRecords(ctx, p.spec.Cluster, p.spec.Family)
	if err != nil {
		return err
	}
	var surplus []string
	if len(records.records) >= recordsMax {
		surplus = obsoleteRecords(records.records)
	}
	kept, err := p.delete(ctx, named(surplus), false)
	if err != nil {
		return err
	}
	if len(kept) == 0 {
		err = p.writeRecord(ctx)
	} else if p.appendOnly(ctx) {
		p.result.Undeleted += int64(len(kept))
		return nil
	}
	if err != nil {
		return err
	}

	used, err := p.r.findUsed(ctx, p.spec, nil)
	if err != nil {
		return err
	}
	p.result.Warnings = used.found.warnings("; what it may refer to is kept until its backup is deleted")
	for _, name := range used.own.unreadableRecords {
		p.result.Warnings = append(p.result.Warnings, fmt.Sprintf("the storage cannot read the prune record %s, which is ignored and kept", name))
	}

	// cleanState comes last, because a tombstone has to stay as long as its manifest.
	remaining, err := p.deleteManifests(ctx, used)
	if err != nil {
		return err
	}
	if err := p.deleteObjects(ctx, used); err != nil {
		return err
	}
	return p.cleanState(ctx, used.own, remaining)
}

// appendOnly reports whether the bucket refuses to delete even a pack that does not exist. A search for unused objects
// would then list all that were ever written, and free nothing. A bucket that only locks recent objects allows it.
func (p *prune) appendOnly(ctx context.Context) bool {
	name := objectName{p.ref(p.spec.Before), kindPack, newToken() + "-0"}
	return errors.Is(p.r.bucket.Delete(ctx, name.String()), bucket.ErrDenied)
}

func (p *prune) ref(id string) Ref { return Ref{p.spec.Cluster, p.spec.Family, id} }

func (p *prune) writeTombstones(ctx context.Context) error {
	err := forEach(ctx, requestsMax, p.spec.Delete, func(ctx context.Context, id string) error {
		return p.r.putMarker(ctx, tombstoneName(p.ref(id)))
	})
	if errors.Is(err, bucket.ErrFull) {
		return fmt.Errorf("the repository has no room to record the deletion; raise the quota, "+
			"or delete more backups unless the bucket has versioning or refuses deletions: %w", err)
	}
	return err
}

// writeRecord decides the fate of every backup below Before. Without a record, a prune still frees the objects that
// tombstones and older records allow.
func (p *prune) writeRecord(ctx context.Context) error {
	s, err := p.r.readState(ctx, p.spec.Cluster, p.spec.Family)
	if err != nil {
		return err
	}
	record := pruneRecord{Before: p.spec.Before, Keep: []string{}}
	for _, old := range s.records {
		record.Before = max(record.Before, old.Before)
	}

	// This listing is later than those records, so it has all backups that were finished when they were written.
	list, lost, err := p.r.findManifests(ctx, p.spec, p.spec.Cluster, s)
	if err != nil {
		return err
	}
	for _, l := range slices.Concat(list, lost) {
		if l.ID < record.Before && !s.deleted(l.ID) {
			record.Keep = append(record.Keep, l.ID)
		}
	}
	slices.Sort(record.Keep)

	err = p.r.putObject(ctx, familyDir(p.spec.Cluster, p.spec.Family)+"state/pruned/"+record.Before+"."+newToken(), mustJSON(record))
	p.recorded = err == nil
	if errors.Is(err, bucket.ErrFull) {
		return nil
	}
	return err
}

// obsoleteRecords returns the records that another one includes. Of two equal records, the one with the higher name stays.
func obsoleteRecords(records []*pruneRecord) []string {
	var names []string
	for _, p := range records {
		replaces := func(q *pruneRecord) bool { return q.includes(p) && (q.name > p.name || !p.includes(q)) }
		if slices.ContainsFunc(records, replaces) {
			names = append(names, p.name)
		}
	}
	return names
}

func named(names []string) []bucket.Object {
	var objects []bucket.Object
	for _, name := range names {
		objects = append(objects, bucket.Object{Name: name})
	}
	return objects
}

// delete deletes objects, and returns the names of those that the bucket refused. With count, they go into the result.
func (p *prune) delete(ctx context.Context, objects []bucket.Object, count bool) (map[string]bool, error) {
	kept := map[string]bool{}
	return kept, forEach(ctx, requestsMax, objects, func(ctx context.Context, o bucket.Object) error {
		err := bucket.ErrDenied
		if p.succeeded.Load() > 0 || p.refused.Load() < refusalsMax {
			err = p.r.bucket.Delete(ctx, o.Name)
		}

		p.mu.Lock()
		defer p.mu.Unlock()
		switch {
		case errors.Is(err, bucket.ErrDenied):
			p.refused.Add(1)
			kept[o.Name] = true
			if count {
				p.result.Undeleted++
			}
		case err != nil:
			return err
		case count:
			p.succeeded.Add(1)
			p.result.DeletedObjects++
			p.result.DeletedBytes += o.Size
			p.progress.add(o.Size, 0)
		}
		return nil
	})
}

// deleteManifests deletes the manifests of deleted backups, and returns the names of those that are pinned or refused.
func (p *prune) deleteManifests(ctx context.Context, used *usage) (map[string]bool, error) {
	var objects []bucket.Object
	pinned := map[string]bool{}
	for _, l := range used.deleted {
		if len(used.pinned[l.Ref]) > 0 {
			pinned[l.manifestName()] = true
		} else {
			objects = append(objects, l.objects()...)
		}
	}
	remaining, err := p.delete(ctx, objects, true)
	maps.Copy(remaining, pinned)
	return remaining, err
}

func (p *prune) deleteObjects(ctx context.Context, used *usage) error {
	var objects []bucket.Object
	leftover := p.result.DeletedBytes // which is subtracted at the end
	flush := func() error {
		// Oldest first, because locks expire in that order.
		slices.SortStableFunc(objects, func(a, b bucket.Object) int { return a.Modified.Compare(b.Modified) })
		p.refused.Store(0)
		_, err := p.delete(ctx, objects, true)
		objects = objects[:0]
		return err
	}

	err := p.r.listObjects(ctx, p.spec.Cluster, p.spec.Family, func(o bucket.Object) error {
		// The objects of a backup that may still be running are in no manifest yet.
		name, ok := parseStoredName(o.Name)
		ended := ok && name.ID < p.spec.Before && used.own.settled(name.ID)
		unused := ended && !used.mayNeed(name)
		if unused {
			objects = append(objects, o)
		}
		if unused || ended && used.own.deleted(name.ID) {
			leftover += o.Size
		}
		if len(objects) < deletionsMax {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	if err == nil {
		p.result.LeftoverBytes = new(uint64(leftover - p.result.DeletedBytes))
	}
	return err
}

// cleanState deletes the pins, tombstones, records and damage reports that have served their purpose.
func (p *prune) cleanState(ctx context.Context, s *state, remaining map[string]bool) error {
	names := obsoleteRecords(s.records)
	if p.recorded {
		names = append(names, s.badRecords...)
	}

	// A pin is needed until its backup is finished or deleted, however old it is.
	err := p.r.listPins(ctx, p.spec.Cluster, p.spec.Family, func(pin pin) {
		if s.settled(pin.child.ID) {
			names = append(names, pin.name())
		}
	})
	if err != nil {
		return err
	}

	// A tombstone is needed until a record deletes the same backup, and the manifest is gone.
	for id := range s.tombstones {
		if name := p.ref(id).manifestName(); s.recorded(id) && !remaining[name] && !remaining[name+copySuffix] {
			names = append(names, tombstoneName(p.ref(id)))
		}
	}

	// A damage report is needed as long as its object may exist.
	reports, err := p.r.readDamageReports(ctx, p.spec.Cluster, p.spec.Family)
	if err != nil {
		return err
	}
	for _, report := range reports {
		exists, err := p.r.mayExist(ctx, report.object.String())
		if err != nil {
			return err
		}
		if !exists {
			names = append(names, damageReportName(p.spec.Cluster, report.object))
		}
	}

	_, err = p.delete(ctx, named(names), false)
	return err
}
