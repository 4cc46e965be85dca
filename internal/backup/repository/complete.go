package repository

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
	"github.com/ashlar-storage/ashlar/internal/base/iolock"
)

// Incomplete returns those backups that lack an object, or have a truncated one. A backup that the repository marks as deleted
// does not count. It lists the packs, and reads each manifest and each distinct index. It trusts no cache, because another copy of the
// repository may have filled that.
func (r *Repository) Incomplete(ctx context.Context, refs []Ref) ([]Ref, error) {
	var out []Ref
	var c *familyCheck
	for _, ref := range refs {
		if err := ref.check(); err != nil {
			return nil, err
		}
		if c == nil || c.cluster != ref.Cluster || c.family != ref.Family {
			s, err := r.readState(ctx, ref.Cluster, ref.Family)
			if err != nil {
				return nil, err
			}
			c = &familyCheck{r: r, cluster: ref.Cluster, family: ref.Family, state: s, sizes: map[string]map[string]int64{}}
		}
		if err := c.backup(ctx, ref); errors.Is(err, ErrDamaged) {
			out = append(out, ref)
		} else if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// familyCheck checks the backups of one volume.
type familyCheck struct {
	r               *Repository
	cluster, family string
	state           *state
	// complete has the names of the indexes whose slices were found complete.
	complete sync.Map

	mu iolock.Mutex
	// sizes has the sizes of the family's objects by name, for each cluster that was listed.
	sizes map[string]map[string]int64
}

// backup returns ErrDamaged if a backup is incomplete.
func (c *familyCheck) backup(ctx context.Context, ref Ref) error {
	if c.state.deleted(ref.ID) {
		return nil
	}
	m, err := c.r.readManifest(ctx, ref, stamp{})
	if err != nil {
		return err
	}
	unchecked := slices.DeleteFunc(slices.Clone(m.Slices), func(s sliceRef) bool {
		_, known := c.complete.Load(s.Index)
		return known
	})
	return forEach(ctx, 2, unchecked, func(ctx context.Context, s sliceRef) error {
		x, _, err := c.r.readLayers(ctx, m, s.Slice)
		if err != nil {
			return err
		}
		for p := range x.packUse() {
			if err := c.pack(ctx, p); err != nil {
				return err
			}
		}
		c.complete.Store(s.Index, true)
		return nil
	})
}

// pack returns ErrDamaged unless a pack is listed with its size.
func (c *familyCheck) pack(ctx context.Context, p *pack) error {
	name, _ := parseObjectName(p.Name) // the index has been validated
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sizes[name.Cluster] == nil {
		sizes := map[string]int64{}
		err := c.r.listObjects(ctx, name.Cluster, c.family, func(o bucket.Object) error {
			sizes[o.Name] = o.Size
			return nil
		})
		if err != nil {
			return err
		}
		c.sizes[name.Cluster] = sizes
	}
	if c.sizes[name.Cluster][p.Name] != p.Size {
		return damaged(p.Name, "it is missing or has the wrong size")
	}
	return nil
}
