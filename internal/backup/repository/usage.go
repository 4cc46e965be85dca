package repository

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
)

// usage says which objects of a family in one cluster are needed, now or by any later backup.
//
// The roots are the backups of all clusters that exist or are pinned. Each index of a root is needed, and so are the
// packs that were written with it. A root whose parent is a root too needs nothing more (invariant 2), so only the
// indexes of the other roots are read.
type usage struct {
	r    *Repository
	spec PruneSpec

	// own is the state of the cluster before the pins were read.
	own *state
	// removed has the cluster's backups that count as deleted, although they have no tombstone yet.
	removed []string
	// pinned has the running backups of each pinned parent.
	pinned map[Ref][]Ref
	// deleted has the manifests of the cluster's deleted backups.
	deleted []listedManifest
	found   findings

	mu sync.Mutex
	// parents maps each readable root to its parent.
	parents map[Ref]Ref
	needed  map[uint64]bool
	// Something unreadable may name the packs and the indexes of the backups up to these ids.
	packsThrough, indexesThrough string
}

// afterAllIDs sorts after every backup id.
const afterAllIDs = "~"

func (u *usage) mayNeed(name objectName) bool {
	if name.kind == kindIndex {
		return name.ID <= u.indexesThrough || u.needed[u.r.pool.key(name.String())]
	}
	return name.ID <= u.packsThrough || u.needed[u.r.pool.key(name.String())] || u.needed[u.r.pool.key(name.index())]
}

func (r *Repository) findUsed(ctx context.Context, spec PruneSpec, removed []string) (*usage, error) {
	for range racesMax {
		u := &usage{r: r, spec: spec, removed: removed, pinned: map[Ref][]Ref{}, parents: map[Ref]Ref{}, needed: map[uint64]bool{}}
		if err := u.find(ctx); !errors.Is(err, errRaced) {
			return u, err
		}
	}
	return nil, errRaced
}

// find reads the deletions, then the pins, then the manifests. A backup that starts later has a parent that was not
// deleted at first, and one that has removed its pin has a manifest. If no deletion was added meanwhile, none of those
// manifests can have vanished before it was listed, except in a full bucket. For that case, they are also listed before the pins.
func (u *usage) find(ctx context.Context) error {
	clusters, err := u.r.hexDirs(ctx, "")
	if err != nil {
		return err
	}
	if !slices.Contains(clusters, u.spec.Cluster) {
		clusters = append(clusters, u.spec.Cluster)
	}

	first, err := u.readStates(ctx, clusters)
	if err != nil {
		return err
	}
	u.own = first[u.spec.Cluster]
	early := map[string][]listedManifest{}
	for _, cluster := range clusters {
		if early[cluster], err = u.r.listManifests(ctx, cluster, u.spec.Family); err != nil {
			return err
		}
	}
	if err := u.addPinned(ctx, clusters, first); err != nil {
		return err
	}
	for _, cluster := range clusters {
		if err := u.addExisting(ctx, cluster, first[cluster], early[cluster]); err != nil {
			return err
		}
	}
	if err := u.addOlderPacks(ctx); err != nil {
		return err
	}

	last, err := u.readStates(ctx, clusters)
	if err != nil {
		return err
	}
	now, err := u.r.hexDirs(ctx, "")
	if err != nil {
		return err
	}
	// A cluster that has appeared meanwhile may have pinned a backup just before its deletion.
	newCluster := slices.ContainsFunc(now, func(c string) bool { return first[c] == nil })
	if newCluster || !maps.EqualFunc(first, last, (*state).equal) {
		return errRaced
	}
	return nil
}

func (u *usage) readStates(ctx context.Context, clusters []string) (map[string]*state, error) {
	states := map[string]*state{}
	for _, cluster := range clusters {
		s, err := u.r.readState(ctx, cluster, u.spec.Family)
		if err != nil {
			return nil, err
		}
		states[cluster] = s
	}
	for _, id := range u.removed {
		states[u.spec.Cluster].tombstones[id] = true
	}
	return states, nil
}

func (u *usage) addPinned(ctx context.Context, clusters []string, first map[string]*state) error {
	for _, cluster := range slices.Concat(clusters, clusters) { // either listing may be incomplete
		err := u.r.listPins(ctx, cluster, u.spec.Family, func(p pin) {
			if !first[cluster].settled(p.child.ID) {
				u.pinned[p.parent] = append(u.pinned[p.parent], p.child)
			}
		})
		if err != nil {
			return err
		}
	}

	// A parent without a manifest counts as unreadable. The pin may have come too late, but in a full bucket it may also have
	// come just before the manifest was removed.
	return forEach(ctx, requestsMax/2, slices.Collect(maps.Keys(u.pinned)), func(ctx context.Context, ref Ref) error {
		m, err := u.r.readManifest(ctx, ref, stamp{})
		if isMissing(err) {
			err = damaged(ref.manifestName(), "it does not exist, but backup "+u.pinned[ref][0].ID+" has pinned it")
		}
		return u.addRoot(ref, m, err)
	})
}

// pinnedBeyond reports whether a backup is pinned by any other than those of the cluster with some ids.
func (u *usage) pinnedBeyond(ref Ref, ids []string) bool {
	return slices.ContainsFunc(u.pinned[ref], func(child Ref) bool { return child.Cluster != u.spec.Cluster || !slices.Contains(ids, child.ID) })
}

// addExisting adds the manifests of a cluster. early is a listing from before the pins were read.
func (u *usage) addExisting(ctx context.Context, cluster string, s *state, early []listedManifest) error {
	list, lost, err := u.r.findManifests(ctx, u.spec, cluster, s)
	if err != nil {
		return err
	}
	listed := map[string]bool{}
	for _, l := range list {
		listed[l.ID] = true
	}
	for _, l := range early {
		if !listed[l.ID] && !s.deleted(l.ID) {
			list = append(list, listedManifest{Ref: l.Ref})
		}
	}

	// A finished backup without a manifest counts as unreadable, so everything that it may refer to stays.
	for _, l := range lost {
		if err := u.addRoot(l.Ref, nil, damaged(l.manifestName(), "it does not exist")); err != nil {
			return err
		}
	}

	var roots []listedManifest
	for _, l := range list {
		if !s.deleted(l.ID) {
			roots = append(roots, l)
		} else if cluster == u.spec.Cluster {
			u.deleted = append(u.deleted, l)
		}
	}
	return forEach(ctx, requestsMax/2, roots, func(ctx context.Context, l listedManifest) error {
		m, err := u.r.listedManifest(ctx, l)
		return u.addRoot(l.Ref, m, err)
	})
}

// findManifests returns the manifests that a cluster has in the family of a prune. s is the cluster's state. A backup that
// a prune overlooks is destroyed, so this lists twice, and then asks for each backup that should have been there. lost
// has the finished backups that have no manifest, although they are not deleted.
func (r *Repository) findManifests(ctx context.Context, spec PruneSpec, cluster string, s *state) (found, lost []listedManifest, err error) {
	seen := map[string]bool{}
	for range 2 {
		list, err := r.listManifests(ctx, cluster, spec.Family)
		if err != nil {
			return nil, nil, err
		}
		for _, l := range list {
			if !seen[l.ID] {
				found = append(found, l)
				seen[l.ID] = true
			}
		}
	}

	// expected has the backups that are known to be finished. The caller may have forgotten one that a record keeps.
	expected := map[string]bool{}
	for _, record := range s.records {
		for _, id := range record.Keep {
			expected[id] = true
		}
	}
	if cluster == spec.Cluster {
		for _, id := range spec.Keep {
			expected[id] = true
		}
	}

	unlisted := slices.DeleteFunc(slices.Collect(maps.Keys(expected)), func(id string) bool { return seen[id] || s.deleted(id) })
	var mu sync.Mutex
	err = forEach(ctx, requestsMax, unlisted, func(ctx context.Context, id string) error {
		l := listedManifest{Ref: Ref{cluster, spec.Family, id}}
		exists, err := r.manifestMayExist(ctx, l.Ref)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case exists:
			found = append(found, l)
		case err == nil:
			lost = append(lost, l)
		}
		return err
	})
	return found, lost, err
}

// addRoot takes the outcome of reading a manifest.
func (u *usage) addRoot(ref Ref, m *manifest, err error) error {
	if isMissing(err) {
		return errRaced
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if err != nil {
		u.indexesThrough = max(u.indexesThrough, u.reach(ref))
		u.packsThrough = max(u.packsThrough, u.reach(ref))
		return u.found.note(err)
	}
	u.parents[ref] = m.Parent
	for _, slice := range m.Slices {
		u.needed[u.r.pool.key(slice.Index)] = true
	}
	return nil
}

// reach returns the highest id of the cluster whose objects a backup may refer to.
func (u *usage) reach(ref Ref) string {
	if ref.Cluster == u.spec.Cluster {
		return ref.ID
	}
	return afterAllIDs
}

// addOlderPacks reads the pack tables of the roots whose parent is not a root.
func (u *usage) addOlderPacks(ctx context.Context) error {
	done := map[uint64]bool{}
	for ref, parent := range u.parents {
		if _, ok := u.parents[parent]; ok {
			continue
		}
		m, err := u.r.manifest(ctx, ref)
		if err != nil {
			if err := u.addRoot(ref, nil, err); err != nil {
				return err
			}
			continue
		}

		var todo []sliceRef
		for _, slice := range m.Slices {
			name, _ := parseObjectName(slice.Index)
			key := u.r.pool.key(slice.Index)
			usesOlderPacks := slice.NewBytes < slice.DataBytes
			mayUseOurs := name.Cluster == u.spec.Cluster || slice.Foreign
			if !done[key] && usesOlderPacks && mayUseOurs {
				todo = append(todo, slice)
				done[key] = true
			}
		}
		if err := forEach(ctx, requestsMax, todo, u.addLayers); err != nil {
			return err
		}
	}
	return nil
}
