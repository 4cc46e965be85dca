package catalog

import (
	"context"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// failSanitizes marks each SANITIZE that an earlier release has left running as failed. The new access generation stops
// the gateway that does the work, and the new version makes it report the failure to a host that waits.
func (rs *Reservations) failSanitizes(ctx context.Context) error {
	var running []layout.VolumeID
	rs.mu.RLock()
	for id, rec := range rs.mu.records {
		if rec.State.Sanitize.Runs() {
			running = append(running, id)
		}
	}
	rs.mu.RUnlock()

	for _, id := range running {
		err := rs.cat.w.Update(ctx, func(x *metastore.Tx) error {
			v := rs.cat.Volumes.any(id)
			if v == nil || v.Deleting {
				return nil
			}
			state := rs.of(v).State
			failed := *state.Sanitize
			failed.Failed = true
			rs.putFenced(x, v, state.WithSanitize(&failed))
			x.Apply(func() {
				rs.cat.o.Log.Warn("stopped a SANITIZE of an earlier release; accept or delete the volume", zap.String("volume", v.Name))
			})
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
