package sim

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// attachDamage adds the unreadable sectors of Options.Damage to the faults of the disks.
func (s *simulation) attachDamage(h *cluster.Hooks) {
	s.damage = cluster.NewDamage(s.Cluster)
	others := h.Fault
	h.Fault = func(p *cluster.Process, op vfstest.Op) vfstest.Fault {
		if f := s.damage.Fault(p, op); f.Err != nil {
			return f
		}
		return others(p, op)
	}
}
