package placement

import (
	"maps"
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Usable is the space of a pool as hosts see it, in bytes before replication.
type Usable struct {
	// Replicas is the number of replicas that each byte should have.
	Replicas int
	// Capacity is what the pool could hold if it were empty. Free is what hosts can still write, apart from reserved space.
	Capacity, Free uint64
}

// Shortage is a disk that has less free space than is needed, in bytes.
type Shortage struct {
	Disk       layout.ChunkserverID
	Need, Free uint64
}

// UsableSpace returns the usable space of each pool that has a chunkserver or a copyset.
//
// A zone holds at most one replica of a byte, so a zone that is larger than the others may never fill. Disks that are
// down, failed, draining or spare do not count, and the space that their data will need on the other disks is not free.
// If fewer zones than replicas remain, each of them holds one replica. The result assumes that rebalancing spreads the
// data over the disks.
func UsableSpace(c *Cluster) map[string]Usable {
	type pool struct {
		capacity, free map[string]uint64 // by zone
		stored         uint64
		voters         int
	}
	pools := map[string]*pool{}
	get := func(name string) *pool {
		if pools[name] == nil {
			pools[name] = &pool{capacity: map[string]uint64{}, free: map[string]uint64{}}
		}
		return pools[name]
	}
	for _, s := range c.Servers {
		if p := get(s.Pool); s.Up && !s.Draining && !s.Spare && s.DiskError == "" {
			capacity, free := s.Space()
			p.capacity[s.Zone] += capacity
			p.free[s.Zone] += free
		}
	}
	for _, st := range c.Copysets {
		p := get(st.Record.Pool)
		voters, _ := st.Voters(c)
		p.stored += st.Taken()
		p.voters = max(p.voters, voters)
	}
	out := make(map[string]Usable, len(pools))
	for name, p := range pools {
		u := Usable{Replicas: p.voters}
		if desired, ok := c.Pools[name]; ok {
			u.Replicas = desired.Replicas
		}
		u.Capacity = fit(p.capacity, u.Replicas)
		u.Free = min(fit(p.free, u.Replicas), u.Capacity-min(p.stored, u.Capacity))
		out[name] = u
	}
	return out
}

// Space returns the bytes that a disk can hold in total, and those that are neither used nor owed.
func (s *Server) Space() (capacity, free uint64) {
	capacity = s.Capacity - min(s.Shared, s.Capacity)
	return capacity, capacity - min(s.Taken()-min(s.Pending, s.Used), capacity)
}

// Writable returns the bytes that hosts can write to consecutive chunks of a range, wherever they start, before a disk
// is full. The range takes turns among its copysets, and the disk has replicas of some of them.
func Writable(free uint64, chunkSize uint32, copysets, onDisk int) uint64 {
	rounds := free / (uint64(chunkSize) * uint64(onDisk))
	return free + rounds*uint64(chunkSize)*uint64(copysets-onDisk)
}

// fit returns the largest amount of data that zones with the given space can hold, with each replica in another zone.
// The k largest zones hold at most k replicas of it, so the others need space for the remaining ones.
func fit(zones map[string]uint64, replicas int) uint64 {
	sizes := slices.Sorted(maps.Values(zones))
	var total uint64
	for _, n := range sizes {
		total += n
	}
	return fitLargest(total, sizes, min(replicas, len(zones)))
}

// fitLargest is fit for zones with a total space. sizes is sorted, and ends with at least as many of the largest zones as
// there are replicas.
func fitLargest(total uint64, sizes []uint64, replicas int) uint64 {
	if replicas == 0 {
		return 0
	}
	most := uint64(math.MaxUint64)
	for k := range replicas {
		most = min(most, total/uint64(replicas-k))
		total -= sizes[len(sizes)-1-k]
	}
	return most
}

// LastingSpace is UsableSpace, but no more than it will be when the disks that are down have returned. A pool that lacks its smallest
// zone can take more for now, but would then have no room for the missing replicas.
func LastingSpace(c *Cluster) map[string]Usable {
	out := UsableSpace(c)
	whole := *c
	whole.Servers = maps.Clone(c.Servers)
	lacking := false
	for id, s := range c.Servers {
		if !s.Up && s.Capacity > 0 && s.Successor == 0 {
			back := *s
			back.Up = true
			whole.Servers[id] = &back
			lacking = true
		}
	}
	if !lacking {
		return out
	}
	for name, later := range UsableSpace(&whole) {
		u := out[name]
		u.Capacity = min(u.Capacity, later.Capacity)
		u.Free = min(u.Free, later.Free)
		out[name] = u
	}
	return out
}
