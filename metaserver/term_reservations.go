package metaserver

import (
	"context"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

const (
	// legacyCheckEvery is the interval between checks for SPC-2 reservations whose gateway is down.
	legacyCheckEvery = 500 * time.Millisecond
	// gatewayStopMax is how long a gateway serves its sessions after it has reported its stop. It then releases their
	// reservations itself.
	gatewayStopMax = 5 * time.Second
)

// endLostReservations ends the SPC-2 reservations of gateways that are down or removed, until ctx is done.
func (t *term) endLostReservations(ctx context.Context) error {
	step := func(ctx context.Context) error {
		held := t.catalog.Reservations.LegacyPorts()
		if len(held) == 0 {
			return nil
		}
		serving := t.servingPorts()
		for volume, port := range held {
			if serving[port] {
				continue
			}
			if err := t.catalog.Reservations.EndLegacy(ctx, volume, port); err != nil {
				return err
			}
		}
		return nil
	}
	return metastore.Loop{
		Every: legacyCheckEvery, Step: step, Log: t.s.log, Failure: "cannot end a RESERVE whose gateway is down, retrying",
	}.Run(ctx)
}

// servingPorts returns the relative target ports that may have sessions. A gateway's port is its id.
func (t *term) servingPorts() map[uint16]bool {
	ports := map[uint16]bool{}
	for _, g := range t.topology.Gateways.All() {
		ports[uint16(g.ID)] = !g.Down || g.Silent <= gatewayStopMax
	}
	return ports
}
