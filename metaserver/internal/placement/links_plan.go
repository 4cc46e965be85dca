package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// serverSet is a set of chunkservers.
type serverSet = map[layout.ChunkserverID]bool

// linkPlan is the result of rule 4. Its maps are replaced, never modified.
type linkPlan struct {
	avoided serverSet
	cutOff  map[uint64]bool
}

// Check must be called about once a second. It reports whether hosts must be notified of a change in gateway states.
func (t *Links) Check(c *Cluster, now time.Time) (changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forget(now)
	t.sample(c)
	misses := map[uint64]serverSet{} // by gateway
	for name, d := range t.daemons {
		if name.Gateway != 0 && now.Sub(d.beats.to) <= linkReportTTL {
			misses[name.Gateway] = serverSet{}
		}
	}
	for _, p := range t.pairs(c, now) {
		if p.From.Gateway != 0 && !p.Relayed {
			misses[p.From.Gateway][p.To] = true
		}
	}
	before := t.plan.cutOff
	t.sides = t.chooseSides(c, now)
	t.plan = planLinks(c, misses, t.sides.winners)
	return !maps.Equal(before, t.plan.cutOff)
}

// Avoided reports whether leaders should be kept off a chunkserver.
func (t *Links) Avoided(id layout.ChunkserverID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.plan.avoided[id]
}

// planLinks applies rule 4. Gateways that reach the winners of a partition take priority, and then those with fewer unreachable
// chunkservers. If all gateways are cut off, hosts keep their paths, because each path still serves part of the data.
func planLinks(c *Cluster, misses map[uint64]serverSet, winners serverSet) linkPlan {
	p := linkPlan{avoided: serverSet{}, cutOff: map[uint64]bool{}}
	missedWinners := map[uint64]int{}
	for g, missed := range misses {
		for id := range missed {
			if winners[id] {
				missedWinners[g]++
			}
		}
	}
	order := func(a, b uint64) int {
		return cmp.Or(cmp.Compare(missedWinners[a], missedWinners[b]), cmp.Compare(len(misses[a]), len(misses[b])), cmp.Compare(a, b))
	}
	served := false
	for _, g := range slices.SortedFunc(maps.Keys(misses), order) {
		both := maps.Clone(p.avoided)
		maps.Copy(both, misses[g])
		if len(both) == len(p.avoided) || !slices.ContainsFunc(c.Copysets, func(s *CopysetState) bool { return leaderless(s, both) }) {
			p.avoided = both
			served = true
		} else {
			p.cutOff[g] = false
		}
	}
	for g := range p.cutOff {
		p.cutOff[g] = served
	}
	return p
}

// leaderless reports whether a copyset has healthy voters and all of them are on avoided chunkservers.
func leaderless(s *CopysetState, avoided serverSet) bool {
	works := false
	for _, p := range s.Record.Peers {
		if r := s.Reports[p.Chunkserver]; p.Role == Voter && r != nil && r.Error == "" {
			if !avoided[p.Chunkserver] {
				return false
			}
			works = true
		}
	}
	return works
}
