package apply

import (
	"context"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Inspect calls copyset.State.Inspect between two entries.
func (c *Content) Inspect(ctx context.Context, first layout.VolumeID, limit int) ([]copyset.VolumeInfo, layout.VolumeID, error) {
	var volumes []copyset.VolumeInfo // the applier may still write both after Own has returned an error
	var next layout.VolumeID
	err := c.Own(ctx, func(*blockstore.Copyset) error {
		volumes, next = c.state.Inspect(first, limit)
		return nil
	})
	if err != nil {
		return nil, 0, err
	}
	return volumes, next, nil
}
