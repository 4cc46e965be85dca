package placement

import (
	"cmp"
	"maps"
	"slices"
)

// Healing says how much a pool may hold, and still rebuild all replicas after the loss of any one machine. Sizes are in
// bytes before replication.
type Healing struct {
	// Taken is the pool's data and reserved space.
	Taken uint64
	// Possible is false if the pool does not heal however little it holds: it has one replica, or the loss of a machine
	// leaves fewer zones than replicas.
	Possible bool
	// Limit is the most that Taken may be, or 0 unless Possible.
	Limit uint64
	// Machine is the Server.Server whose loss is the worst. It is empty if the pool has no disks.
	Machine string
}

// HealingSpace returns the Healing of each of Cluster.Pools. It assumes that rebalancing is on.
//
// The limit is what fits into the remaining zones, less two margins:
//
//   - A copyset is not split, so each disk may be left with a gap of almost the largest one.
//   - If a replica has a choice of zones, those of the other replicas may keep free space that it cannot use. Rebalancing
//     fills them only up to JobShare.
//
// It does not depend on where the replicas are, and counts disks that may return. So restarts and moves do not change it.
func HealingSpace(c *Cluster) map[string]Healing {
	type pool struct {
		taken, largest uint64
		disks          []*Server
	}
	pools := make(map[string]*pool, len(c.Pools))
	for name := range c.Pools {
		pools[name] = &pool{}
	}
	for _, s := range c.Copysets {
		if p := pools[s.Record.Pool]; p != nil {
			p.taken += s.Taken()
			p.largest = max(p.largest, s.Taken())
		}
	}
	for _, s := range c.Servers {
		if p := pools[s.Pool]; p != nil && s.Stays(c.Limits) {
			p.disks = append(p.disks, s)
		}
	}

	out := make(map[string]Healing, len(pools))
	for name, p := range pools {
		h := worstLoss(zoneSpaces(p.disks, p.largest), c.Pools[name].Replicas, p.largest)
		h.Taken = p.taken
		out[name] = h
	}
	return out
}

// Stays reports whether a disk can take replicas, or is expected to again.
func (s *Server) Stays(l Limits) bool {
	overdue := l.RecoverAfter > 0 && s.Down > l.RecoverAfter && !s.Expected
	return !overdue && !s.Draining && s.DiskError == "" && s.Successor == 0
}

// zoneSpace is the space that rebuilds can count on in one zone.
type zoneSpace struct {
	name  string
	bytes uint64
	// machine is the one with the most space, and rest what the zone has without it. alone is true if it has no other.
	machine string
	rest    uint64
	alone   bool
}

// zoneSpaces returns the zones of some disks, the largest first. Each disk may keep a gap.
func zoneSpaces(disks []*Server, gap uint64) []zoneSpace {
	machines := map[string]map[string]uint64{} // by zone
	for _, d := range disks {
		if machines[d.Zone] == nil {
			machines[d.Zone] = map[string]uint64{}
		}
		capacity, _ := d.Space()
		machines[d.Zone][d.Server] += capacity - min(gap, capacity)
	}

	zones := make([]zoneSpace, 0, len(machines))
	for name, sizes := range machines {
		z := zoneSpace{name: name, alone: len(sizes) == 1}
		for _, bytes := range sizes {
			z.bytes += bytes
		}
		z.machine = slices.MaxFunc(slices.Sorted(maps.Keys(sizes)), func(a, b string) int { return cmp.Compare(sizes[a], sizes[b]) })
		z.rest = z.bytes - sizes[z.machine]
		zones = append(zones, z)
	}
	slices.SortFunc(zones, func(a, b zoneSpace) int { return cmp.Or(cmp.Compare(b.bytes, a.bytes), cmp.Compare(a.name, b.name)) })
	return zones
}

// worstLoss tries the loss of the largest machine of each zone, in linear time.
func worstLoss(zones []zoneSpace, replicas int, gap uint64) (worst Healing) {
	var total uint64
	for _, z := range zones {
		total += z.bytes
	}

	for i, lost := range zones {
		count, rest := len(zones), lost.rest
		if lost.alone {
			count, rest = count-1, 0
		}
		if replicas < 2 || count < replicas {
			return Healing{Machine: lost.machine}
		}
		largest := append(make([]uint64, 0, 16), rest)
		for j, z := range zones[:min(len(zones), replicas+1)] {
			if j != i {
				largest = append(largest, z.bytes)
			}
		}
		slices.Sort(largest)
		left := total - lost.bytes + rest
		limit := fitLargest(left, largest, replicas)
		switch {
		case limit == 0: // the largest copyset may fit nowhere
		case count == replicas:
			limit += gap // each zone takes all copysets, so the last one fills a gap
		default:
			var others uint64
			for _, bytes := range largest[len(largest)-(replicas-1):] {
				others += bytes
			}
			limit -= uint64(float64(limit) * float64(others) / float64(left) * (100 - JobShare) / 100)
		}
		if i == 0 || limit < worst.Limit {
			worst = Healing{Possible: true, Limit: limit, Machine: lost.machine}
		}
	}
	return worst
}
