package topology

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// This file tells when a change of the active metaserver would delay a takeover.

// TakeoverOrdered reports whether a chunkserver that is up has yet to carry out a takeover.
func (cs *Copysets) TakeoverOrdered() bool { return cs.anyPair(cs.takeoverOrdered) }

// TakeoverPending reports whether a takeover has been ordered, or a fault of one of two voters may lead to one.
func (cs *Copysets) TakeoverPending() bool {
	return cs.anyPair(func(c *copyset) bool { return cs.takeoverOrdered(c) || cs.voterFails(c) })
}

// anyPair calls f with the lock held.
func (cs *Copysets) anyPair(f func(*copyset) bool) bool {
	cs.mu.RLock()
	defer cs.mu.RUnlock()
	for _, c := range cs.all() {
		if c.rec.Pair != nil && f(c) {
			return true
		}
	}
	return false
}

func (cs *Copysets) takeoverOrdered(c *copyset) bool {
	return c.rec.Pair.Ordered && slices.ContainsFunc(c.rec.Current(), func(p placement.Peer) bool {
		s := cs.t.Chunkservers.get(p.Chunkserver)
		return s != nil && s.up
	})
}

func (cs *Copysets) voterFails(c *copyset) bool {
	voters, two := c.rec.TwoVoters()
	if !two {
		return false
	}
	now := cs.t.o.Now()
	return cs.waits(c.rec).Waiting(now) || cs.isImpaired(c, voters[0], now) || cs.isImpaired(c, voters[1], now)
}

// isImpaired reports whether a replica may not be working, or is about to leave.
func (cs *Copysets) isImpaired(c *copyset, p placement.Peer, now time.Time) bool {
	s, rep := cs.t.Chunkservers.get(p.Chunkserver), c.reports[p.Chunkserver]
	if s == nil || !s.up || rep == nil || rep.Error != "" {
		return true
	}
	return s.overdue(now) || s.conduct.leaving || cs.t.planned.Maintenance[p.Chunkserver] || s.diskError != "" || s.disk.Stalled > 0
}

// SurvivorUnheard reports whether a voter is impaired while the other one runs, but its heartbeats do not arrive. Only another
// metaserver could let that one take over.
func (cs *Copysets) SurvivorUnheard() bool {
	now := cs.t.o.Now()
	unheard := func(p placement.Peer) bool {
		s := cs.t.Chunkservers.get(p.Chunkserver)
		return s != nil && !s.up && cs.t.links.Silent(p.Chunkserver, now)
	}
	return cs.anyPair(func(c *copyset) bool {
		v, two := c.rec.TwoVoters()
		return two && unheard(v[0]) != unheard(v[1]) && cs.isImpaired(c, v[0], now) && cs.isImpaired(c, v[1], now)
	})
}

// NeededUnheard reports whether a voter's heartbeats do not arrive, but it keeps its vote because it has the only current
// replica of another copyset. If it runs, only a metaserver that hears it can order the takeover that I/O needs.
func (cs *Copysets) NeededUnheard() bool {
	now := cs.t.o.Now()
	return !cs.t.young(now) && cs.anyPair(func(c *copyset) bool {
		voters, two := c.rec.TwoVoters()
		if !two {
			return false
		}
		away, other := cs.t.Chunkservers.get(voters[0].Chunkserver), cs.t.Chunkservers.get(voters[1].Chunkserver)
		if away == nil || other == nil {
			return false
		}
		if away.up {
			away, other = other, away
		}
		return !away.up && cs.isNeeded(away, other, now)
	})
}
