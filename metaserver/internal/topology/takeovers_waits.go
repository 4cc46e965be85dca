package topology

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file keeps what the takeovers of several copysets have in common: whether hosts use their pool, how long they have waited,
// and which disks have the only current replicas. The callers hold the lock.

// inUseFor is how long a pool is in use after a report about a host's request. It spans the gap between two heartbeats.
const inUseFor = 1500 * time.Millisecond

// awayMax is how long a voter may be away before hosts that are only logged in count as well. They would otherwise depend on
// the witness for their next request. The machines of a site that shuts down are all off by then.
const awayMax = 3 * time.Minute

// diskPair is two chunkservers, in order.
type diskPair [2]layout.ChunkserverID

func disksOf(voters [2]placement.Peer) diskPair {
	a, b := voters[0].Chunkserver, voters[1].Chunkserver
	return diskPair{min(a, b), max(a, b)}
}

// pairEvidence is a part of Copysets.
type pairEvidence struct {
	// used is when a host's request was last reported in each pool.
	used  map[string]time.Time
	waits map[diskPair]*takeover.Waits
	// alone counts, for a chunkserver and then another, the copysets of both whose only current replica is on the first.
	alone map[layout.ChunkserverID]map[layout.ChunkserverID]int
}

func newPairEvidence() pairEvidence {
	return pairEvidence{
		used: map[string]time.Time{}, waits: map[diskPair]*takeover.Waits{}, alone: map[layout.ChunkserverID]map[layout.ChunkserverID]int{},
	}
}

// inUse reports whether hosts use the pool of a copyset. Volumes span copysets, so a request for one stands for all.
func (cs *Copysets) inUse(rec *placement.Copyset, now time.Time) bool {
	if now.Sub(cs.mu.pairs.used[rec.Pool]) <= inUseFor {
		return true
	}
	longAway := slices.ContainsFunc(rec.Peers, func(p placement.Peer) bool {
		s := cs.t.Chunkservers.get(p.Chunkserver)
		return p.Role == placement.Voter && s != nil && !s.up && now.Sub(latest(s.beat, cs.t.began)) > awayMax
	})
	return longAway && cs.t.links.HasHosts(now)
}

// use makes pools count as in use, because repairs wait for their takeovers. It takes the lock itself.
func (cs *Copysets) use(pools []string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, pool := range pools {
		cs.mu.pairs.used[pool] = cs.t.o.Now()
	}
}

// waits returns the waits between the two voters of a copyset, or nil.
func (cs *Copysets) waits(rec *placement.Copyset) *takeover.Waits {
	if voters, two := rec.TwoVoters(); two {
		return cs.mu.pairs.waits[disksOf(voters)]
	}
	return nil
}

// noteWait takes the use and the wait from a report about a pair.
func (cs *Copysets) noteWait(c *copyset, s *server, rep *placement.ReplicaReport) {
	now := cs.t.o.Now()
	if !rep.Idle {
		cs.mu.pairs.used[c.rec.Pool] = now
	}
	wait := max(rep.Waited, rep.Leaderless)
	voters, two := c.rec.TwoVoters()
	if wait == 0 || !two || !c.rec.Founded || c.rec.TakeoverOrdered() || rep.ConfVersion < c.rec.ConfVersion || !cs.inUse(c.rec, now) {
		return
	}
	disks := disksOf(voters)
	if s.rec.ID != disks[0] && s.rec.ID != disks[1] {
		return
	}
	for _, id := range disks {
		voter := cs.t.Chunkservers.get(id)
		if voter == nil || !voter.up {
			continue
		}
		if r := c.reports[id]; r == nil || r.Error != "" { // that says nothing about the other copysets of these disks
			return
		}
		wait = min(wait, now.Sub(voter.conduct.heardSince))
	}
	if cs.mu.pairs.waits[disks] == nil {
		cs.mu.pairs.waits[disks] = &takeover.Waits{}
	}
	cs.mu.pairs.waits[disks].Add(wait, now)
}

// countAlone adds n to the counts of a record that has one current replica.
func (e *pairEvidence) countAlone(rec *placement.Copyset, n int) {
	if rec.Pair == nil {
		return
	}
	current := rec.Current()
	if len(current) != 1 {
		return
	}
	id := current[0].Chunkserver
	if e.alone[id] == nil {
		e.alone[id] = map[layout.ChunkserverID]int{}
	}
	for _, p := range rec.Peers {
		if p.Chunkserver != id {
			e.alone[id][p.Chunkserver] += n
		}
	}
	maps.DeleteFunc(e.alone[id], func(_ layout.ChunkserverID, count int) bool { return count == 0 })
	if len(e.alone[id]) == 0 {
		delete(e.alone, id)
	}
}

// isNeeded returns takeover.Host.Needed for s. Another disk of its zone and pool counts if that is away or leaving too: its machine is then
// what fails or stops.
func (cs *Copysets) isNeeded(s, other *server, now time.Time) bool {
	t := cs.t
	for id, partners := range cs.mu.pairs.alone {
		d := t.Chunkservers.get(id)
		if d == nil || d.rec.Zone != s.rec.Zone || d.rec.Pool != s.rec.Pool {
			continue
		}
		if d != s && d.up && !d.overdue(now) && !d.conduct.leaving && !t.planned.Maintenance[id] {
			continue
		}
		for partner := range partners {
			if o := t.Chunkservers.get(partner); o != nil && o.rec.Zone == other.rec.Zone {
				return true
			}
		}
	}
	return false
}
