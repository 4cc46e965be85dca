package placement

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A pool with a Goal starts with the replicas that its zones allow, and gains more when zones are added. The count
// stays odd, because a write needs a majority: two replicas would stop I/O whenever either is down.
//
// While the pool has one replica, its data stays in one zone. Spread over two, it would be lost with either. The disks
// of the other zones are spare until the count rises, and take replicas only if a repair has nowhere else to go.

// A copy of a small copyset takes a few heartbeats and hardly any I/O. In a growing pool such copies have their own
// limits instead of Limits, so that a new cluster has its replicas within seconds.
const (
	// smallMax is the size of a small copyset, in bytes.
	smallMax = 64 << 20
	// smallCopiesMax and smallBytesMax bound the concurrent copies of small copysets, and their bytes.
	smallCopiesMax, smallBytesMax = 64, 256 << 20
)

// Growth is what keeps a pool below its Goal, or the count to which it can grow now.
type Growth struct {
	// Replicas is the count that the pool should have now. It is never below the present one.
	Replicas int
	// Zones are the zones with a disk that can take replicas, sorted by name.
	Zones []string
	// Stored is the space that one replica of the pool takes. Fits is how large it could be for two more replicas.
	Stored, Fits uint64
}

// OddAtMost returns the largest replica count that n zones allow, and at least 1.
func OddAtMost(n int) int { return max(n-1+n%2, 1) }

// Grow returns the growth of a pool that is below its Goal.
func Grow(c *Cluster, pool string) Growth {
	p := c.Pools[pool]
	g := Growth{Replicas: p.Replicas}
	held := map[layout.ChunkserverID]uint64{}
	sure := true
	for _, s := range c.Copysets {
		if s.Record.Pool != pool {
			continue
		}
		g.Stored += s.Taken()
		sure = sure && !(s.Estimated && s.Leader != nil)
		for _, m := range s.Record.Peers {
			held[m.Chunkserver] += s.Taken()
		}
		// The pool had grown further than restored metadata says. One voter more is only a move.
		voters, _ := s.Voters(c)
		if s.Record.Op == nil {
			g.Replicas = max(g.Replicas, min(OddAtMost(voters), p.Goal))
		}
	}
	room := map[string]uint64{}
	for _, s := range c.Servers {
		if capacity, _ := s.Space(); s.Pool == pool && s.healthy() && capacity > 0 {
			room[s.Zone] += max(capacity/100*JobShare, held[s.ID])
		}
	}
	g.Zones, g.Fits = slices.Sorted(maps.Keys(room)), fit(room, p.Replicas+2)
	for n := g.Replicas + 2; sure && n <= min(p.Goal, len(room)) && g.Stored <= fit(room, n); n += 2 {
		g.Replicas = n
	}
	return g
}

// SetSpares sets Server.Spare.
func SetSpares(c *Cluster) {
	for name, p := range c.Pools {
		if p.Replicas > 1 || p.Goal <= 1 {
			continue
		}
		home := homeZones(c, name)
		for _, s := range c.Servers {
			if s.Pool == name {
				s.Spare = !home[s.Zone]
			}
		}
	}
}

// homeZones returns the zones in which a pool has replicas that are meant to stay, or else its largest zone.
func homeZones(c *Cluster, pool string) map[string]bool {
	home := map[string]bool{}
	sizes := map[string]uint64{}
	n := counts(c)
	for _, s := range c.Servers {
		switch {
		case s.Pool != pool || s.Draining:
		case n[s.ID] > 0:
			home[s.Zone] = true
		case s.healthy():
			sizes[s.Zone] += s.Capacity
		}
	}
	if len(home) > 0 {
		return home
	}
	for _, s := range c.Servers { // a zone that is only replacing its disks keeps the data
		if _, ok := sizes[s.Zone]; ok && s.Pool == pool && n[s.ID] > 0 {
			home[s.Zone] = true
		}
	}
	if zones := slices.Sorted(maps.Keys(sizes)); len(home) == 0 && len(zones) > 0 {
		home[slices.MaxFunc(zones, func(a, b string) int { return cmp.Compare(sizes[a], sizes[b]) })] = true
	}
	return home
}

// small reports whether an operation of the given kind is a small copy.
func (l *loads) small(s *setLoad, kind string) bool {
	return kind == KindAdd && l.c.Pools[s.pool.name].Goal > 0 && !s.Estimated && s.Bytes <= smallMax
}

// smallCopies counts the small copies that are running.
type smallCopies struct {
	count int
	bytes uint64
}

func (n *smallCopies) add(s *setLoad) {
	n.count++
	n.bytes += s.Bytes
}

// startSmall adds a replica to a small copyset, and reports whether the limits allow that.
func (p *planner) startSmall(s *setLoad) bool {
	if p.smallCopies.count >= smallCopiesMax || p.smallCopies.bytes+s.Bytes > smallBytesMax {
		return false
	}
	to := s.best(0)
	if to == nil {
		return false
	}
	to.gain(s, 1)
	to.peak += s.Taken()
	p.smallCopies.add(s)
	p.out = append(p.out, Decision{Copyset: s.Record.ID, Kind: KindAdd, NewChunkserver: to.ID})
	return true
}
