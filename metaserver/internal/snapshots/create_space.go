package snapshots

import (
	"context"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// checkSpace calls Options.CheckSpace for the volumes of a snapshot.
func (c *creator) checkSpace(volumes []*Volume) error {
	if c.s.o.CheckSpace == nil {
		return nil
	}
	var ids []layout.VolumeID
	for _, v := range volumes {
		ids = append(ids, v.Map.Volume)
	}
	return c.s.o.CheckSpace(ids)
}

// confirmSpace calls Options.ConfirmSpace for the volumes of a cut. If the term ends meanwhile, the next one drops the cut.
func (c *creator) confirmSpace(ctx context.Context, all []VolumeSnapshots) error {
	if c.s.o.ConfirmSpace == nil {
		return nil
	}
	var ids []layout.VolumeID
	for _, v := range all {
		ids = append(ids, v.Map.Volume)
	}
	return c.s.o.ConfirmSpace(ctx, ids)
}
