package placement

import "time"

// outageMin is how long a chunkserver must have been down before new volumes avoid it. A volume keeps its copysets until it
// is moved, so a restart, an election or a metaserver failover must not influence their choice.
const outageMin = time.Minute

// Candidates returns the copysets of a pool, sorted by id, and whether the pool has any chunkserver.
func Candidates(cl *Cluster, pool string) (candidates []Candidate, known bool) {
	for _, s := range cl.Servers {
		known = known || s.Pool == pool
	}
	average := reportedUtilization(cl, pool)
	limit, limited := sizeLimits(cl)[pool]
	oneCopy := keepsOneCopy(cl, pool)
	for _, st := range cl.Copysets {
		if st.Record.Pool != pool {
			continue
		}
		r := Candidate{ID: st.Record.ID, Free: 1<<64 - 1, Live: !st.outage(cl), Large: limited && st.Taken() > limit.large(), OneCopy: oneCopy}
		for _, p := range st.Record.Peers {
			s := cl.Servers[p.Chunkserver]
			if s == nil || s.Capacity == 0 {
				continue
			}
			disk := Server{Capacity: s.Capacity, Used: s.Used, Owed: s.Owed}
			if !s.usageKnown() {
				disk.Used = uint64(average * float64(s.Capacity))
			}
			r.Free = min(r.Free, disk.Capacity-min(disk.Taken(), disk.Capacity))
			r.NearlyFull = r.NearlyFull || disk.Reaches(WarnShare)
		}
		candidates = append(candidates, r)
	}
	return candidates, known
}

// keepsOneCopy returns Candidate.OneCopy. A pool that has the zones for more replicas is about to grow.
func keepsOneCopy(cl *Cluster, pool string) bool {
	if p := cl.Pools[pool]; p.Replicas > 1 || p.Goal <= 1 || p.AcceptsOneCopy {
		return false
	}
	disks := 0
	for _, s := range cl.Servers {
		if s.Pool == pool && !s.Draining {
			disks++
		}
	}
	return disks > 1 && Grow(cl, pool).Replicas == 1
}

// usageKnown reports whether Used comes from a heartbeat. It is not stored, so a new active metaserver starts without it.
func (s *Server) usageKnown() bool { return s.Up || s.Used > 0 }

// reportedUtilization returns the used fraction of those disks of a pool whose usage is known, or 0 if there are none.
func reportedUtilization(cl *Cluster, pool string) float64 {
	var used, capacity uint64
	for _, s := range cl.Servers {
		if s.Pool == pool && s.usageKnown() {
			used += s.Used
			capacity += s.Capacity
		}
	}
	return float64(used) / float64(max(capacity, 1))
}

// outage reports whether the copyset lacks a quorum for a lasting reason: too many of its replicas are lost, have
// failed, or have been down for outageMin.
func (s *CopysetState) outage(c *Cluster) bool {
	voters, left := 0, 0
	for _, p := range s.Record.Peers {
		if p.Role != Voter {
			continue
		}
		voters++
		srv := c.Servers[p.Chunkserver]
		if srv != nil && srv.Successor == 0 && srv.Down < outageMin && !s.lost(p.Chunkserver) && !s.failed(p.Chunkserver) {
			left++
		}
	}
	return left <= voters/2
}
