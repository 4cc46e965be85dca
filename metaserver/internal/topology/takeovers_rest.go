package topology

import (
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Each takeover after a fault pauses the hosts. So a replica that has caused one votes again only when its disk and its link have
// worked for some time, which doubles with each further fault. A new metaserver begins without this history.

const (
	// restMin is that time after the first fault.
	restMin = 30 * time.Second
	// faultsForgotten is the time without a fault after which a replica's earlier ones no longer count.
	faultsForgotten = 30 * time.Minute
)

// faultHistory is the history of a replica whose faults have caused takeovers.
type faultHistory struct {
	count int
	// last is the time of the last takeover, and run the chunkserver's process then.
	last time.Time
	run  uint64
	// returned is set once the replica votes again.
	returned bool
}

// noteFault records a takeover that was just stored, unless it is a planned one. The caller holds the lock.
func (cs *Copysets) noteFault(c *copyset, p placement.Peer) {
	s := cs.t.Chunkservers.get(p.Chunkserver)
	if s == nil || !s.up && s.hasStopped() {
		return
	}
	now := cs.t.o.Now()
	before := c.faults[p.ID]
	if now.Sub(before.last) > faultsForgotten {
		before.count = 0
	}
	if c.faults == nil {
		c.faults = map[layout.PeerID]faultHistory{}
	}
	c.faults[p.ID] = faultHistory{count: before.count + 1, last: now, run: s.dir.Run}
}

// noteReturns updates the histories after a change of the record.
func (c *copyset) noteReturns() {
	for id, f := range c.faults {
		switch p, member := c.rec.Peer(id); {
		case !member:
			delete(c.faults, id)
		case p.Role == placement.Voter && !c.rec.TakeoverOrdered():
			f.returned = true
			c.faults[id] = f
		}
	}
}

// restsUntil returns the time before which a learner must not vote. s is its chunkserver, and linkFailed is when its link with the
// leader was last broken.
func (f faultHistory) restsUntil(s *server, linkFailed time.Time) time.Time {
	count := f.count
	if s.dir.Run != f.run { // a restart ends most faults, and one copy is a risk too
		count--
	}
	if count <= 0 || f.returned {
		return time.Time{}
	}
	good := latest(latest(f.last, linkFailed), latest(s.conduct.heardSince, s.conduct.stallSeen))
	rest := restMin
	for n := 1; n < count && rest < placement.RestMax; n++ {
		rest *= 2
	}
	return good.Add(rest)
}
