package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// This file collects the input of takeover.ChooseSide, anew each second.

// probeTTL is how long the result of a probe counts. A lossy link passes some probes.
const probeTTL = 10 * time.Second

// zonePair is two zones, in order.
type zonePair [2]string

func pairOf(a, b string) zonePair { return zonePair{min(a, b), max(a, b)} }

// side is one of two zones whose link has trouble.
type side struct {
	takeover.Side
	// ends are its chunkservers on troubled links, and first is the first of them that is up, or 0.
	ends  serverSet
	first layout.ChunkserverID
}

// sides is the choice for each pair of zones that has two voters on a troubled link. Its contents are replaced, never modified.
type sides struct {
	verdicts map[zonePair]takeover.Verdict
	// winners are the ends in the winning zones, and toProbe has one end in each zone that could win.
	winners, toProbe serverSet
}

// Verdict returns the choice between two zones. It is zero unless a link between voters in them has trouble.
func (t *Links) Verdict(a, b string) takeover.Verdict {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sides.verdicts[pairOf(a, b)]
}

// TakeProbes returns the chunkservers whose links to the metaserver a verdict depends on, once after each Check.
func (t *Links) TakeProbes() []layout.ChunkserverID {
	t.mu.Lock()
	defer t.mu.Unlock()
	ids := slices.Sorted(maps.Keys(t.sides.toProbe))
	t.sides.toProbe = nil
	return ids
}

// Probed records whether the link from the metaserver to a chunkserver carries large packets in time.
func (t *Links) Probed(id layout.ChunkserverID, works bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.of(Daemon{Chunkserver: id})
	d.probed = now
	if !works {
		d.probeFailed = now
	}
}

// chooseSides returns the verdicts for the present trouble.
func (t *Links) chooseSides(c *Cluster, now time.Time) sides {
	out := sides{verdicts: map[zonePair]takeover.Verdict{}, winners: serverSet{}, toProbe: serverSet{}}
	apart := t.zonesApart(c, now)
	for zones, both := range t.troubledZones(c, now) {
		for i, s := range both {
			s.Alone = c.onlyCurrentIn(s.Zone, zones[1-i])
			s.Apart = apart[s.Zone]
			t.rate(s, c, now)
		}
		verdict := takeover.ChooseSide(both[0].Side, both[1].Side)
		out.verdicts[zones] = verdict
		maps.Copy(out.winners, both[slices.Index(zones[:], verdict.Winner)].ends)
		if both[0].Heard && both[1].Heard {
			out.toProbe[both[0].first] = true
			out.toProbe[both[1].first] = true
		}
	}
	return out
}

// troubledZones returns the pairs of zones that have the two voters of a copyset on a troubled link: it is in doubt, or hosts wait.
func (t *Links) troubledZones(c *Cluster, now time.Time) map[zonePair][2]*side {
	out := map[zonePair][2]*side{}
	for _, s := range c.Copysets {
		voters, ok := s.Record.TwoVoters()
		if !ok {
			continue
		}
		a, b := c.Servers[voters[0].Chunkserver], c.Servers[voters[1].Chunkserver]
		if a == nil || b == nil {
			continue
		}
		if broken, _ := t.lastBroken(a.ID, b.ID, now); now.Sub(broken) > doubtFor && !s.Pair.Waiting {
			continue
		}
		zones := pairOf(a.Zone, b.Zone)
		if _, known := out[zones]; !known {
			out[zones] = [2]*side{{Zone: zones[0], ends: serverSet{}}, {Zone: zones[1], ends: serverSet{}}}
		}
		for _, end := range []*Server{a, b} {
			out[zones][slices.Index(zones[:], end.Zone)].ends[end.ID] = true
		}
	}
	return out
}

// zonesApart counts for each zone the others with which it has a troubled link between chunkservers that are up.
func (t *Links) zonesApart(c *Cluster, now time.Time) map[string]int {
	pairs := map[zonePair]bool{}
	for name, d := range t.daemons {
		for to := range d.brokenAt {
			a, b := c.Servers[name.Chunkserver], c.Servers[to]
			if a != nil && b != nil && a.Up && b.Up && a.Zone != b.Zone && d.doubts(to, now) {
				pairs[pairOf(a.Zone, b.Zone)] = true
			}
		}
	}
	counts := map[string]int{}
	for zones := range pairs {
		counts[zones[0]]++
		counts[zones[1]]++
	}
	return counts
}

// onlyCurrentIn counts the copysets whose only current replica is in one zone, and that have another member in the other.
func (c *Cluster) onlyCurrentIn(zone, other string) (n int) {
	in := func(zone string) func(Peer) bool {
		return func(p Peer) bool { return c.Servers[p.Chunkserver] != nil && c.Servers[p.Chunkserver].Zone == zone }
	}
	for _, s := range c.Copysets {
		r := s.Record
		if len(r.takeovers().Current) == 1 && slices.ContainsFunc(r.Current(), in(zone)) && slices.ContainsFunc(r.Peers, in(other)) {
			n++
		}
	}
	return n
}

// rate fills in what the reports and probes show about a side.
func (t *Links) rate(s *side, c *Cluster, now time.Time) {
	up := slices.DeleteFunc(slices.Sorted(maps.Keys(s.ends)), func(id layout.ChunkserverID) bool { return !c.Servers[id].Up })
	if len(up) == 0 {
		return
	}
	s.Heard, s.first = true, up[0]
	d := t.of(Daemon{Chunkserver: s.first})
	s.Probed = now.Sub(d.probed) <= probeTTL
	s.Good = now.Sub(d.probeFailed) > probeTTL && now.Sub(d.beats.to) <= gapMax && overlap(d.beats) >= brokenFor

	for name, gateway := range t.daemons {
		misses := func(id layout.ChunkserverID) bool { return gateway.doubts(id, now) }
		if name.Gateway != 0 && now.Sub(gateway.beats.to) <= linkReportTTL && !slices.ContainsFunc(up, misses) {
			s.Sessions += gateway.hosts
		}
	}
}

// HasHosts reports whether a host has a working session at any gateway.
func (t *Links) HasHosts(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range t.daemons {
		if d.hosts > 0 && now.Sub(d.beats.to) <= linkReportTTL {
			return true
		}
	}
	return false
}
