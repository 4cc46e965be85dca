package placement

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// CopysetTargets holds the desired numbers of copysets and replicas.
type CopysetTargets struct {
	// Replicas is the number of members of a copyset, each in a different zone.
	Replicas int
	// PerServer is the number of copysets for a chunkserver of average capacity.
	PerServer int
}

// floatShare is the percentage by which a chunkserver may exceed its target number of copysets, so that a chunkserver
// added later finds partners.
const floatShare = 20

// lackShare is the percentage of its copysets that a chunkserver must lack before new ones are created, so that small
// changes in capacity do not keep adding copysets.
const lackShare = 10

// capacityShare bounds the factor by which capacity scales a chunkserver's number of copysets above or below the
// average.
const capacityShare = 4

// Bounds of the search for a partner: the neediest chunkservers of a zone, and of all zones.
const zoneCandidatesMax, candidatesMax = 16, 64

// slot is the state of a chunkserver during PlanCopysets.
type slot struct {
	id   layout.ChunkserverID
	zone string
	want int
	have int
	// lot orders slots with the same need.
	lot uint64
	// partners has the number of copysets in common with each other chunkserver.
	partners map[layout.ChunkserverID]int
}

// need returns the fraction of its copysets that a slot lacks. It is negative if the slot has too many.
func (s *slot) need() float64 { return float64(s.want-s.have) / float64(max(s.want, 1)) }

// PlanCopysets returns new copysets for a pool, each a list of chunkservers in different zones. They bring every usable
// chunkserver up to its number of copysets, in proportion to its capacity. Each round takes the chunkservers that lack
// the most copysets, one per zone. It prefers chunkservers that share no copyset yet, to increase the scatter width.
// The result depends only on the arguments.
//
// There are none while a copyset of the pool has no quorum. An empty chunkserver may then stand in for a disk that is
// merely not mounted, and data written to it would be in the way when that disk returns.
func PlanCopysets(c *Cluster, pool string, a CopysetTargets, rnd *rand.Rand) [][]layout.ChunkserverID {
	replicas := cmp.Or(c.Pools[pool].Replicas, a.Replicas)
	slots := slotsOf(c, pool, a)
	if !slices.ContainsFunc(slots, func(s *slot) bool { return s.have*100 < s.want*(100-lackShare) }) {
		return nil
	}
	open := newRanking(func(s *slot) string { return s.zone }, func(s, t *slot) int {
		return cmp.Or(cmp.Compare(t.need(), s.need()), cmp.Compare(s.lot, t.lot), cmp.Compare(s.id, t.id))
	})
	enter := func(s *slot) {
		s.lot = rnd.Uint64()
		if s.have*100 < s.want*(100+floatShare) {
			open.add(s)
		}
	}
	for _, s := range slots {
		enter(s)
	}
	stopped := func(s *CopysetState) bool { return s.Record.Pool == pool && s.Record.Founded && !s.Quorum(c) }
	if len(open.zones) < replicas || slices.ContainsFunc(c.Copysets, stopped) {
		return nil
	}
	countPartners(c, slots)
	var out [][]layout.ChunkserverID
	// Every round lowers the need of the slot that it starts from, so the rounds are bounded by the sum of needs.
	for len(open.zones) >= max(replicas, 1) && open.zones[0].items[0].need() > 0 {
		set := pick(open, replicas)
		var ids []layout.ChunkserverID
		for _, s := range set {
			open.remove(s)
			s.have++
			enter(s)
			for _, q := range set {
				s.partners[q.id]++
			}
			ids = append(ids, s.id)
		}
		out = append(out, ids)
	}
	return out
}

// needSlack is the difference in need up to which the number of common copysets decides between two partners.
const needSlack = 0.1

// pick returns the neediest slot and its best partners in other zones, of which there must be enough.
func pick(open *ranking[*slot], replicas int) []*slot {
	set := []*slot{open.zones[0].items[0]}
	for len(set) < replicas {
		var best *slot
		seen := 0
		fewest := 0
		most := 0.0
		for _, z := range open.zones {
			if seen >= candidatesMax {
				break
			}
			if slices.ContainsFunc(set, func(q *slot) bool { return q.zone == z.name }) {
				continue
			}
			if best == nil {
				most = z.items[0].need()
			}
			for _, s := range z.items[:min(zoneCandidatesMax, len(z.items))] {
				seen++
				if s.need() < most-needSlack {
					break
				}
				common := 0
				for _, q := range set {
					common += q.partners[s.id]
				}
				if best == nil || common < fewest || common == fewest && s.need() > best.need() {
					best, fewest = s, common
				}
			}
		}
		set = append(set, best)
	}
	return set
}

// slotsOf returns the chunkservers of a pool that can take replicas, sorted by id.
func slotsOf(c *Cluster, pool string, a CopysetTargets) []*slot {
	var in []*Server
	var sum, members float64
	for _, s := range sorted(c) {
		unknown := s.Capacity == 0 && !s.Up
		if s.Pool != pool || s.Draining || s.Spare || unknown {
			continue
		}
		// Average over all known capacities, so that the result does not change while a chunkserver is down.
		members++
		sum += float64(max(s.Capacity, 1))
		if s.usable() {
			in = append(in, s)
		}
	}
	n := counts(c)
	slots := make([]*slot, 0, len(in))
	for _, s := range in {
		ratio := float64(max(s.Capacity, 1)) * members / sum
		ratio = min(max(ratio, 1.0/capacityShare), capacityShare)
		slots = append(slots, &slot{id: s.ID, zone: s.Zone, want: max(1, int(float64(a.PerServer)*ratio+0.5)), have: n[s.ID]})
	}
	return slots
}

// countPartners fills in the partners of the slots.
func countPartners(c *Cluster, slots []*slot) {
	byID := map[layout.ChunkserverID]*slot{}
	for _, s := range slots {
		byID[s.id] = s
		s.partners = map[layout.ChunkserverID]int{}
	}
	for _, s := range c.Copysets {
		for _, p := range s.Record.Peers {
			if a := byID[p.Chunkserver]; a != nil {
				for _, q := range s.Record.Peers {
					a.partners[q.Chunkserver]++
				}
			}
		}
	}
}

// counts returns the number of copysets of each chunkserver.
func counts(c *Cluster) map[layout.ChunkserverID]int {
	n := map[layout.ChunkserverID]int{}
	for _, s := range c.Copysets {
		for _, m := range s.Record.Peers {
			n[m.Chunkserver]++
		}
		if op := s.Record.Op; op != nil && !op.Same() {
			if _, ok := s.Record.Peer(op.NewPeer); !ok {
				n[op.NewChunkserver]++
			}
		}
	}
	return n
}
