package repository

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ashlar-storage/ashlar/internal/bucket"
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
	if err := p.writeTombstones(ctx); err != nil {
		return PruneResult{}, err
	}
	if err := p.writeRecord(ctx); err != nil {
		return PruneResult{}, err
	}
	used, err := r.findUsed(ctx, s)
	if err != nil {
		return PruneResult{}, err
	}
	p.result.Warnings = used.found.warnings("; what it may refer to is kept until its backup is deleted")
	remaining, err := p.deleteManifests(ctx, used)
	if err == nil {
		err = p.deleteObjects(ctx, used)
	}
	if err == nil {
		err = p.cleanState(ctx, used.own, remaining)
	}
	return p.result, err
}

func (p *prune) ref(id string) Ref { return Ref{p.spec.Cluster, p.spec.Family, id} }

func (p *prune) writeTombstones(ctx context.Context) error {
	err := forEach(ctx, requestsMax, p.spec.Delete, func(ctx context.Context, id string) error {
		return p.r.putMarker(ctx, tombstoneName(p.ref(id)))
	})
	if errors.Is(err, bucket.ErrFull) {
		return fmt.Errorf("a deletion must first write an empty object; free some space or raise the quota: %w", err)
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
	if len(s.records) >= recordsMax {
		obsolete := obsoleteRecords(s.records)
		if kept, err := p.delete(ctx, named(obsolete), false); err != nil || len(kept) > 0 {
			return err
		}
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
		if slices.ContainsFunc(records, func(q *pruneRecord) bool { return q.includes(p) && (q.name > p.name || !p.includes(q)) }) {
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
		if used.pinned[l.Ref] {
			pinned[l.manifestName()] = true
		} else {
			objects = append(objects, bucket.Object{Name: l.manifestName(), Size: l.stamp.size})
		}
	}
	remaining, err := p.delete(ctx, objects, true)
	maps.Copy(remaining, pinned)
	return remaining, err
}

func (p *prune) deleteObjects(ctx context.Context, used *usage) error {
	var objects []bucket.Object
	flush := func() error {
		// Oldest first, because locks expire in that order.
		slices.SortStableFunc(objects, func(a, b bucket.Object) int { return a.Modified.Compare(b.Modified) })
		p.refused.Store(0)
		_, err := p.delete(ctx, objects, true)
		objects = objects[:0]
		return err
	}
	err := p.r.listObjects(ctx, p.spec.Cluster, p.spec.Family, func(o bucket.Object) error {
		if name, ok := parseObjectName(o.Name); ok && name.ID < p.spec.Before && used.own.settled(name.ID) && !used.mayNeed(name) {
			objects = append(objects, o)
		}
		if len(objects) < deletionsMax {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// cleanState deletes the pins, tombstones, records and damage reports that have served their purpose.
func (p *prune) cleanState(ctx context.Context, s *state, remaining map[string]bool) error {
	names := obsoleteRecords(s.records)
	if p.recorded {
		names = append(names, s.badRecords...)
	}
	for _, pin := range s.pins {
		if s.settled(pin.child.ID) {
			names = append(names, pin.name())
		}
	}
	for id := range s.tombstones {
		if s.recorded(id) && !remaining[p.ref(id).manifestName()] {
			names = append(names, tombstoneName(p.ref(id)))
		}
	}
	for _, object := range s.damaged {
		if _, err := p.r.get(ctx, nil, object.String(), 0, 1); isMissing(err) {
			names = append(names, damageReportName(p.spec.Cluster, object))
		} else if err != nil {
			return err
		}
	}
	_, err := p.delete(ctx, named(names), false)
	return err
}
