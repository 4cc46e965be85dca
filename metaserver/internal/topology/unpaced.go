package topology

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// unpaced returns HeartbeatReply.Unpaced. A leader slows the hosts for a member that lags, but cannot tell a sick disk from a
// slow link. The status reports each of these disks. The caller holds the lock.
func (cs *Copysets) unpaced(s *server) (disks []layout.ChunkserverID) {
	for id := range s.copysets {
		c := cs.mu.copysets[id]
		if c.leader != s.rec.ID {
			continue
		}
		for _, p := range c.rec.Peers {
			if p.Chunkserver != s.rec.ID && !slices.Contains(disks, p.Chunkserver) && cs.ails(c, p) {
				disks = append(disks, p.Chunkserver)
			}
		}
	}
	slices.Sort(disks)
	return disks
}

// ails reports whether hosts should not wait for a member. In a pair, a disk that is only slow is worth the wait: it gets the
// only second copy.
func (cs *Copysets) ails(c *copyset, p placement.Peer) bool {
	if c.rec.Pair == nil {
		on := cs.t.Chunkservers.get(p.Chunkserver)
		return on != nil && on.slow.Outlier()
	}
	return p.Role == placement.Learner && !cs.state(c).RestsUntil(p).IsZero()
}
