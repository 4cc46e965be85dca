package topology

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// over returns the bytes that a disk holds beyond placement.FullShare of its capacity. Freed space that is waiting for
// a checkpoint does not count, because the next checkpoint reclaims it.
func (s *server) over() uint64 {
	if !s.up {
		return 0
	}
	return placement.Excess(s.used-min(s.space.Reclaimable, s.used), s.capacity)
}

// FullDisk returns a chunkserver of the given copysets whose disk holds more than placement.FullShare of its capacity,
// or 0 if there is none.
func (t *Topology) FullDisk(in []layout.CopysetID) layout.ChunkserverID {
	t.w.RLock()
	defer t.w.RUnlock()
	for _, id := range in {
		c := t.Copysets.mu.copysets[id]
		if c == nil {
			continue
		}
		for _, p := range c.rec.Peers {
			if s := t.Chunkservers.mu.servers[p.Chunkserver]; s != nil && s.over() > 0 {
				return p.Chunkserver
			}
		}
	}
	return 0
}

// NearlyFull returns the disks that hold more than placement.FullShare of their capacity. Early in a term it returns
// none, because not all leaders have reported the usage of volumes yet.
func (t *Topology) NearlyFull() map[layout.ChunkserverID]placement.NearlyFullDisk {
	t.w.RLock()
	defer t.w.RUnlock()
	if t.o.Now().Sub(t.began) <= 2*t.o.DownAfter {
		return nil
	}
	out := map[layout.ChunkserverID]placement.NearlyFullDisk{}
	for id, s := range t.Chunkservers.mu.servers {
		if over := s.over(); over > 0 {
			out[id] = placement.NearlyFullDisk{Over: over, At: s.beat.Add(-s.disk.UsageAge)}
		}
	}
	return out
}

// held returns the bytes of a volume and of its versions.
func (c *copyset) held(volume layout.VolumeID) uint64 { return c.usage[volume] + c.kept[volume].Bytes }

// Readers returns the addresses of a copyset's voters that are up. The leader comes last, because it serves the hosts'
// reads.
func (t *Topology) Readers(id layout.CopysetID) []string {
	t.w.RLock()
	defer t.w.RUnlock()
	c := t.Copysets.mu.copysets[id]
	if c == nil {
		return nil
	}
	var followers, leader []string
	for _, p := range c.rec.Peers {
		switch s := t.Chunkservers.mu.servers[p.Chunkserver]; {
		case s == nil || p.Role != placement.Voter || !s.up && t.o.Now().Sub(t.began) > t.o.DownAfter:
		case p.Chunkserver == c.leader:
			leader = append(leader, s.rec.Address)
		default:
			followers = append(followers, s.rec.Address)
		}
	}
	return append(followers, leader...)
}

// Versioned reports whether a copyset reports versions or a base of a volume.
func (t *Topology) Versioned(volume layout.VolumeID) bool {
	t.w.RLock()
	defer t.w.RUnlock()
	for _, c := range t.Copysets.mu.copysets {
		if c.versioned(volume) {
			return true
		}
	}
	return false
}

func (c *copyset) versioned(volume layout.VolumeID) bool {
	return c.kept[volume].Versions > 0 || c.kept[volume].Based
}

// Holding returns the copysets that report data, versions or a base of a volume.
func (t *Topology) Holding(volume layout.VolumeID) []layout.CopysetID {
	t.w.RLock()
	defer t.w.RUnlock()
	var out []layout.CopysetID
	for id, c := range t.Copysets.mu.copysets {
		if c.held(volume) > 0 || c.versioned(volume) {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// Held returns the bytes that a volume occupies on each chunkserver, counting every replica.
func (t *Topology) Held(volume layout.VolumeID, in []layout.CopysetID) placement.DiskBytes {
	t.w.RLock()
	defer t.w.RUnlock()
	out := placement.DiskBytes{}
	for _, id := range in {
		c := t.Copysets.mu.copysets[id]
		if c == nil || c.held(volume) == 0 {
			continue
		}
		for _, p := range c.rec.Peers {
			out[p.Chunkserver] += c.held(volume)
		}
	}
	return out
}

// Candidates returns the copysets of a pool, sorted by id, and whether the pool has any chunkserver.
func (t *Topology) Candidates(pool string) (rooms []placement.Candidate, known bool) {
	t.w.RLock()
	defer t.w.RUnlock()
	return placement.Candidates(t.state(), pool)
}

// LastVolume returns the highest volume id for which a chunkserver has reported data.
func (t *Topology) LastVolume() layout.VolumeID {
	t.w.RLock()
	defer t.w.RUnlock()
	return t.Copysets.mu.volume
}
