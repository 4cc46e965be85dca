package gateway

import (
	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// salvages holds the number of the last salvage of each volume that the gateway serves.
type salvages map[uint64]uint64

// missed records new exports. If a volume was salvaged and accepted since the previous ones, it returns the exports of
// the time in between, without that volume. Otherwise it returns nil.
func (s *salvages) missed(m *metav1.Exports) *metav1.Exports {
	now := make(salvages, len(m.GetVolumes()))
	var others []*metav1.Volume
	for _, v := range m.GetVolumes() {
		before, served := (*s)[v.GetId()]
		if !v.GetWithheld() {
			now[v.GetId()] = v.GetSalvage()
		}
		if !served || v.GetWithheld() || v.GetSalvage() <= before {
			others = append(others, v)
		}
	}
	*s = now
	if len(others) == len(m.GetVolumes()) {
		return nil
	}
	return &metav1.Exports{Volumes: others, Targets: m.GetTargets(), Gateways: m.GetGateways(), Reservations: m.GetReservations()}
}

// interrupt takes the volumes that were salvaged unnoticed away from their hosts, before m returns them. Commands that
// were waiting fail instead of continuing on data that may have gone back in time.
func (g *Gateway) interrupt(seen *salvages, m *metav1.Exports) {
	between := seen.missed(m)
	if between == nil {
		return
	}
	e, err := newExports(between, g.id.Load())
	if err == nil {
		g.volumes.Update(e.volumes, e.allows)
		err = g.registry.Apply(e.targets)
	}
	g.log.Warn("volumes were salvaged: failing their commands", zap.Int("volumes", len(m.GetVolumes())-len(between.GetVolumes())), zap.Error(err))
}
