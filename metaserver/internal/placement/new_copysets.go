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

// slot is the state of a chunkserver during PlanCopysets.
type slot struct {
	id       layout.ChunkserverID
	zone     string
	want     int
	have     int
	partners map[layout.ChunkserverID]int
}

// need returns the fraction of its copysets that a slot lacks. It is negative if the slot has too many.
func (s *slot) need() float64 { return float64(s.want-s.have) / float64(max(s.want, 1)) }

// PlanCopysets returns new copysets for a pool, each a list of chunkservers in different zones. They bring every usable
// chunkserver up to its number of copysets, in proportion to its capacity. Each round takes the chunkservers that lack
// the most copysets, one per zone. It prefers chunkservers that share no copyset yet, to increase the scatter width.
// The result depends only on the arguments.
func PlanCopysets(c *Cluster, pool string, a CopysetTargets, rnd *rand.Rand) [][]layout.ChunkserverID {
	slots := slotsOf(c, pool, a)
	if !slices.ContainsFunc(slots, func(s *slot) bool { return s.have*100 < s.want*(100-lackShare) }) {
		return nil
	}
	var out [][]layout.ChunkserverID
	// Every round lowers the need of the slot that it starts from, so the rounds are bounded by the sum of needs.
	for range len(slots) * a.PerServer * capacityShare {
		rnd.Shuffle(len(slots), func(i, j int) { slots[i], slots[j] = slots[j], slots[i] })
		slices.SortStableFunc(slots, func(a, b *slot) int { return cmp.Compare(b.need(), a.need()) })
		if len(slots) == 0 || slots[0].have >= slots[0].want {
			break
		}
		set := pick(slots, a.Replicas)
		if set == nil {
			break
		}
		var ids []layout.ChunkserverID
		for _, s := range set {
			s.have++
			for _, q := range set {
				if q != s {
					s.partners[q.id]++
				}
			}
			ids = append(ids, s.id)
		}
		out = append(out, ids)
	}
	return out
}

// pick returns the first slot and its best partners in other zones, or nil if there are too few.
func pick(slots []*slot, replicas int) []*slot {
	set := []*slot{slots[0]}
	for len(set) < replicas {
		var best *slot
		for _, s := range slots {
			full := s.have*100 >= s.want*(100+floatShare)
			if full || slices.ContainsFunc(set, func(q *slot) bool { return q.zone == s.zone }) {
				continue
			}
			if best == nil || better(s, best, set) {
				best = s
			}
		}
		if best == nil {
			return nil
		}
		set = append(set, best)
	}
	return set
}

// better reports whether s is a better partner for the set than t. If their needs differ by more than a tenth, the
// greater need wins. Otherwise the slot with fewer copysets in common with the set wins, and then the greater need.
func better(s, t *slot, set []*slot) bool {
	if d := s.need() - t.need(); d > 0.1 || d < -0.1 {
		return d > 0
	}
	met := func(x *slot) (n int) {
		for _, q := range set {
			n += q.partners[x.id]
		}
		return n
	}
	if a, b := met(s), met(t); a != b {
		return a < b
	}
	return s.need() > t.need()
}

// slotsOf returns the chunkservers of a pool that can take replicas, sorted by id.
func slotsOf(c *Cluster, pool string, a CopysetTargets) []*slot {
	var in []*Server
	var sum, members float64
	for _, s := range sorted(c) {
		if s.Pool != pool || s.Draining || s.Capacity == 0 && !s.Up {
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
		slots = append(slots, &slot{
			id: s.ID, zone: s.Zone, want: max(1, int(float64(a.PerServer)*ratio+0.5)), have: n[s.ID],
			partners: map[layout.ChunkserverID]int{},
		})
	}
	byID := map[layout.ChunkserverID]*slot{}
	for _, s := range slots {
		byID[s.id] = s
	}
	for _, s := range c.Copysets {
		for _, p := range s.Record.Peers {
			for _, q := range s.Record.Peers {
				if a := byID[p.Chunkserver]; a != nil && p.ID != q.ID {
					a.partners[q.Chunkserver]++
				}
			}
		}
	}
	return slots
}
