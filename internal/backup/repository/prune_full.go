package repository

import (
	"context"
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/backup/bucket"
)

// freeWithoutTombstones deletes backups in a bucket that refuses even an empty object. The removal of a manifest takes the place
// of the tombstone: a backup that pins it later finds no parent, and findUsed keeps what the parent of an earlier pin may need.
// The caller repeats the prune until the tombstones are written.
func (p *prune) freeWithoutTombstones(ctx context.Context) error {
	ids, err := p.unpinned(ctx)
	if err != nil {
		return err
	}
	list, err := p.r.listManifests(ctx, p.spec.Cluster, p.spec.Family)
	if err != nil {
		return err
	}
	var objects []bucket.Object
	for _, l := range list {
		if slices.Contains(ids, l.ID) {
			objects = append(objects, l.objects()...)
		}
	}
	if _, err := p.delete(ctx, objects, true); err != nil {
		return err
	}

	// A listing may be incomplete, and the bucket may have refused.
	var removed []string
	for _, id := range ids {
		exists, err := p.r.manifestMayExist(ctx, p.ref(id))
		if err != nil {
			return err
		}
		if !exists {
			removed = append(removed, id)
		}
	}
	used, err := p.r.findUsed(ctx, p.spec, removed)
	if err != nil {
		return err
	}
	return p.deleteObjects(ctx, used)
}

// unpinned returns the backups to delete that are not the parent of a running backup, which needs their manifests.
func (p *prune) unpinned(ctx context.Context) ([]string, error) {
	used, err := p.r.findUsed(ctx, p.spec, nil)
	if err != nil {
		return nil, err
	}
	ids := slices.Clone(p.spec.Delete)
	return slices.DeleteFunc(ids, func(id string) bool { return used.pinnedBeyond(p.ref(id), p.spec.Delete) }), nil
}

// makeRoom writes the tombstones in a bucket that has refused them for lack of space.
func (p *prune) makeRoom(ctx context.Context) (err error) {
	for _, free := range []func(context.Context) error{p.collect, p.freeWithoutTombstones} { // earlier deletions may be enough
		if err := free(ctx); err != nil {
			return err
		}
		err = p.writeTombstones(ctx)
		if !errors.Is(err, bucket.ErrFull) {
			break
		}
	}
	return err
}
