package topology

import (
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// compare compares the members' digests and logs a new difference. A persistent difference is logged once, however many
// indexes it is found at.
func (cs *Copysets) compare(c *copyset) {
	var members, voters []layout.PeerID
	for _, p := range c.rec.Peers {
		members = append(members, p.ID)
		if p.Role == placement.Voter && !c.rec.LacksMajority() {
			voters = append(voters, p.ID)
		}
	}
	news := c.digests.Compare(members, voters)
	if news == placement.DigestsUnchanged {
		return
	}
	if news == placement.DigestsDiverged {
		cs.mu.differences++
	}
	v := c.digests.Verdict
	cs.t.o.Log.Error("replicas of a copyset differ", zap.Uint64("copyset", uint64(c.rec.ID)), zap.Uint64("index", v.Index),
		zap.Uint64s("compared", layout.Numbers(v.Compared)), zap.Uint64s("odd", layout.Numbers(v.Odd)))
}

// Differences returns the number of differences between replicas that were found in this term.
func (cs *Copysets) Differences() uint64 {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	return cs.mu.differences
}
