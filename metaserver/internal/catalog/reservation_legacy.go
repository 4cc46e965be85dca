package catalog

import (
	"context"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/reservation"
)

// LegacyPorts returns the relative target port of each volume's SPC-2 reservation.
func (rs *Reservations) LegacyPorts() map[layout.VolumeID]uint16 {
	rs.mu.RLock()
	defer rs.mu.RUnlock()
	ports := make(map[layout.VolumeID]uint16, len(rs.mu.legacy))
	for id := range rs.mu.legacy {
		if _, err := rs.cat.Volumes.usable(id); err == nil {
			ports[id] = rs.mu.records[id].State.Legacy.Port
		}
	}
	return ports
}

// EndLegacy ends a volume's SPC-2 reservation if it is held through a port, whose gateway seems to be dead.
//
// The gateway may still be serving the holder, so this is a logical unit reset and not a release. Its access generation
// stops the holder's commands, and its unit attention tells each path of the holder that the reservation is gone.
func (rs *Reservations) EndLegacy(ctx context.Context, volume layout.VolumeID, port uint16) error {
	return rs.cat.w.Update(ctx, func(x *metastore.Tx) error {
		v, err := rs.cat.Volumes.usable(volume)
		if err != nil {
			return err
		}
		state := rs.of(v).State
		held := state.Legacy
		if held == nil || held.Port != port {
			return nil
		}
		reset := state.Apply(&reservation.Request{Action: reservation.UnitReset, Since: held.Since})
		rs.putFenced(x, v, reset.State)
		x.Apply(func() {
			rs.cat.o.Log.Warn("reset a volume to end a RESERVE whose gateway is down", zap.String("volume", v.Name),
				zap.String("initiator", held.Initiator), zap.Uint16("port", port))
		})
		return nil
	})
}
