package repository

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// indexTrustMax is how long a backup relies on an index of its parent without reading it again.
const indexTrustMax = 24 * time.Hour

// damagedSlices returns the slices of a parent that have an unreadable index, or a pack that is missing, has the wrong
// size or was reported as damaged. It costs listings, and a read of the indexes that this process has not checked lately.
// It returns errLongListing if the family has keysMax packs and indexes, or more.
func (r *Repository) damagedSlices(ctx context.Context, cluster string, parent *manifest, keysMax int) ([]uint32, error) {
	objects, err := r.listUsable(ctx, cluster, parent, keysMax)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var bad []uint32
	err = forEach(ctx, requestsMax/2, parent.Slices, func(ctx context.Context, ref sliceRef) error {
		intact, err := r.sliceIntact(ctx, parent, ref, objects)
		if !intact {
			mu.Lock()
			defer mu.Unlock()
			bad = append(bad, ref.Slice)
		}
		return err
	})
	slices.Sort(bad)
	return bad, err
}

// sliceIntact reports whether a listing has all objects that a slice needs.
func (r *Repository) sliceIntact(ctx context.Context, m *manifest, ref sliceRef, objects map[uint64]stamp) (bool, error) {
	needed, err := r.namedObjects(ctx, ref, objects)
	if err == nil && !listsAll(objects, needed) { // a pack that has only replaced blocks does not matter
		needed, err = r.usedObjects(ctx, m, ref, objects)
	}
	if errors.Is(err, ErrDamaged) {
		return false, nil
	}
	return err == nil && listsAll(objects, needed), err
}

// objectKey stands for a pack or an index.
type objectKey struct {
	key  uint64
	size int64
}

func listsAll(objects map[uint64]stamp, needed []objectKey) bool {
	return !slices.ContainsFunc(needed, func(o objectKey) bool { return objects[o.key].size != o.size })
}

// checkedIndex is the cached result of reading an index completely.
type checkedIndex struct {
	needed []objectKey
	older  []indexRef
	// checked is when it was read, and listed is what a listing said about it then.
	checked time.Time
	listed  stamp
}

// checkIndex returns what read makes of an index, from the cache if that is recent.
func (r *Repository) checkIndex(key string, ref indexRef, objects map[uint64]stamp, read func() (checkedIndex, error)) (checkedIndex, error) {
	listed := objects[r.pool.key(ref.Index)]
	if listed.size != ref.Size {
		return checkedIndex{}, damaged(ref.Index, "it is missing, has the wrong size, or was reported")
	}
	c, ok := cached[checkedIndex](r, key)
	if ok && c.listed == listed && time.Since(c.checked) <= indexTrustMax {
		return c, nil
	}
	c, err := read()
	if err == nil {
		c.checked = time.Now()
		c.listed = listed
		r.remember(key, c, 16*len(c.needed)+200*len(c.older))
	}
	return c, err
}

// namedObjects returns the packs that the layers of a slice name. It reads only the layers that it has not read lately.
func (r *Repository) namedObjects(ctx context.Context, ref sliceRef, objects map[uint64]stamp) ([]objectKey, error) {
	check := func(layer indexRef) (checkedIndex, error) {
		return r.checkIndex(layer.Index+" named", layer, objects, func() (c checkedIndex, err error) {
			o, err := r.readIndexObject(ctx, layer, ref.Slice)
			if err != nil {
				return c, err
			}
			if o.fromCopy {
				return c, damaged(layer.Index, "only its copy can be read")
			}
			for _, p := range o.Packs {
				c.needed = append(c.needed, objectKey{r.pool.key(p.Name), p.Size})
			}
			c.older = o.Older
			return c, nil
		})
	}
	newest, err := check(ref.indexRef)
	if err != nil {
		return nil, err
	}
	needed := slices.Clone(newest.needed)
	for _, layer := range newest.older {
		c, err := check(layer)
		if err != nil {
			return nil, err
		}
		needed = append(needed, c.needed...)
	}
	return needed, nil
}

// usedObjects returns the packs that have blocks of a slice.
func (r *Repository) usedObjects(ctx context.Context, m *manifest, ref sliceRef, objects map[uint64]stamp) ([]objectKey, error) {
	c, err := r.checkIndex(ref.Index+" used", ref.indexRef, objects, func() (c checkedIndex, err error) {
		x, err := r.readIndex(ctx, m, ref.Slice)
		if err != nil {
			return c, err
		}
		for p := range x.packUse() {
			c.needed = append(c.needed, objectKey{r.pool.key(p.Name), p.Size})
		}
		return c, nil
	})
	return c.needed, err
}

// listUsable lists the packs and indexes that m may refer to, without those that were reported as damaged.
func (r *Repository) listUsable(ctx context.Context, cluster string, m *manifest, keysMax int) (map[uint64]stamp, error) {
	clusters := []string{m.Cluster}
	if slices.ContainsFunc(m.Slices, func(ref sliceRef) bool {
		name, _ := parseObjectName(ref.Index)
		return ref.Foreign || name.Cluster != m.Cluster
	}) {
		var err error
		if clusters, err = r.hexDirs(ctx, ""); err != nil {
			return nil, err
		}
	}
	objects := map[uint64]stamp{}
	for _, c := range clusters {
		err := r.listObjects(ctx, c, m.Family, func(o bucket.Object) error {
			objects[r.pool.key(o.Name)] = stampOf(o)
			return checkListing(len(objects), keysMax)
		})
		if err != nil {
			return nil, err
		}
	}
	reported, err := r.reportedDamage(ctx, cluster, m.Ref)
	for name := range reported {
		delete(objects, r.pool.key(name))
	}
	return objects, err
}

// listObjects calls f, never concurrently, for the packs and indexes of a family in one cluster.
func (r *Repository) listObjects(ctx context.Context, cluster, family string, f func(bucket.Object) error) error {
	var mu sync.Mutex
	return forEach(ctx, 2, []string{kindIndex, kindPack}, func(ctx context.Context, kind string) error {
		return r.bucket.List(ctx, familyDir(cluster, family)+kind+"/", true, func(o bucket.Object) error {
			mu.Lock()
			defer mu.Unlock()
			return f(o)
		})
	})
}

// reportedDamage returns the names of the objects that this cluster or that of the parent has reported as damaged.
func (r *Repository) reportedDamage(ctx context.Context, cluster string, parent Ref) (map[string]bool, error) {
	names := map[string]bool{}
	for _, c := range slices.Compact([]string{cluster, parent.Cluster}) {
		reports, err := r.readDamageReports(ctx, c, parent.Family)
		if err != nil {
			return nil, err
		}
		for _, report := range reports {
			names[report.object.String()] = true
		}
	}
	return names, nil
}

// findings collects the damage that concurrent readers find. Its zero value is empty.
type findings struct {
	mu     sync.Mutex
	byName map[string]*damageError
}

// note keeps an error about damage, and returns any other.
func (f *findings) note(err error) error {
	d, ok := errors.AsType[*damageError](err)
	if !ok {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byName == nil {
		f.byName = map[string]*damageError{}
	}
	f.byName[d.name] = d
	return nil
}

// add keeps an error that is known to be about damage.
func (f *findings) add(err error) { _ = f.note(err) }

// sorted is for use after the readers have ended.
func (f *findings) sorted() []*damageError {
	var list []*damageError
	for _, name := range slices.Sorted(maps.Keys(f.byName)) {
		list = append(list, f.byName[name])
	}
	return list
}

// warningsMax bounds the warnings of one result.
const warningsMax = 20

func (f *findings) warnings(suffix string) []string {
	var list []string
	for _, d := range f.sorted() {
		if len(list) == warningsMax {
			return append(list, "more objects are damaged or missing")
		}
		list = append(list, d.Error()+suffix)
	}
	return list
}

// lookUpPacks checks that the packs of an index exist and have their size.
func (r *Repository) lookUpPacks(ctx context.Context, x *index, found *findings) error {
	return forEach(ctx, requestsMax, slices.Collect(maps.Keys(x.packUse())), func(ctx context.Context, p *pack) error {
		return found.note(r.lookUpPack(ctx, p))
	})
}

func (r *Repository) lookUpPack(ctx context.Context, p *pack) error {
	end, err := r.get(ctx, nil, p.Name, p.Size-1, 2)
	if err == nil && len(end) != 1 {
		return damaged(p.Name, "it has the wrong size")
	}
	return err
}
