package catalog

import (
	"context"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Expecting returns an error if one of the names belongs to another volume than the caller expects. With the returned
// context, each change checks that again in its own turn.
func (cat *Catalog) Expecting(ctx context.Context, ids map[string]layout.VolumeID) (context.Context, error) {
	check := func() error {
		for name, id := range ids {
			v, _ := cat.Volumes.named(name) // the change itself reports a missing volume
			if v != nil && v.ID != id {
				return apierr.New(apierr.Precondition, "nothing was changed: the name %s now belongs to another volume. Check that you mean this one", name)
			}
		}
		return nil
	}
	guarded := cat.w.Guarded(ctx, func(change func() error) error {
		if err := check(); err != nil {
			return err
		}
		return change()
	})
	cat.w.RLock()
	defer cat.w.RUnlock()
	return guarded, check()
}
