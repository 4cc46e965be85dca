package topology

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// over returns the bytes that a disk holds beyond placement.JobShare of its capacity. Freed space that is waiting for
// a checkpoint does not count, because the next checkpoint reclaims it. A failed disk accepts no writes, and so reports
// itself as full whatever it holds.
func (s *server) over() uint64 {
	if !s.up || s.diskError != "" {
		return 0
	}
	return placement.Excess(s.used-s.pending(), s.capacity)
}

// pending returns the part of the used space that has been freed, and waits for a checkpoint or for the raft log.
func (s *server) pending() uint64 {
	data := s.space.Content + s.space.Versions + s.space.Incoming // used is capped at the capacity
	return min(s.space.Reclaimable+s.space.Logged, s.used-min(data, s.used))
}

// addSpace sets Pending and Shared. Chunkservers on one file system each report all its free space, so it is divided
// among them. One that is down keeps its part while it has replicas, because they need that space again. The caller holds the lock.
func (ss *Chunkservers) addSpace(states map[layout.ChunkserverID]*placement.Server) {
	users := map[uint64]uint64{}
	fileSystems := map[[2]string]uint64{} // by machine and device
	taken := map[[2]string]bool{}         // by machine and directory
	for _, s := range ss.mu.servers {
		if s.up && s.space.FileSystem != 0 {
			users[s.space.FileSystem]++
			if l := s.rec.Location; l != nil {
				fileSystems[[2]string{l.Machine, l.Device}] = s.space.FileSystem
				taken[[2]string{l.Machine, l.Dir}] = true
			}
		}
	}
	for _, s := range ss.mu.servers {
		if l := s.rec.Location; l != nil && !s.up && !s.rec.Draining && len(s.copysets) > 0 && !taken[[2]string{l.Machine, l.Dir}] {
			if fs := fileSystems[[2]string{l.Machine, l.Device}]; fs != 0 && (s.space.FileSystem == 0 || s.space.FileSystem == fs) {
				users[fs]++
			}
		}
	}
	for id, s := range ss.mu.servers {
		st := states[id]
		st.Pending = s.pending()
		if n := users[s.space.FileSystem]; n > 1 {
			st.Shared = s.loses(s.common() - s.common()/n)
		}
	}
}

// common returns the free space of a disk's file system that any chunkserver on it may take.
func (s *server) common() uint64 {
	return s.space.FileSystemFree - min(s.space.Reserved, s.space.FileSystemFree)
}

// loses returns how much a disk's capacity shrinks if other chunkservers take some bytes of its file system.
func (s *server) loses(taken uint64) uint64 {
	if taken == 0 {
		return 0
	}
	own := s.space.Spare + s.common() - min(taken, s.common())
	own -= own / 100 // for the index, as in the capacity that a chunkserver reports
	free := s.capacity - min(s.used, s.capacity)
	return free - min(own, free)
}

// Shortage returns the disk that lacks the most space for more bytes in each replica of some copysets. Its Disk is 0 if
// they fit.
func (t *Topology) Shortage(more map[layout.CopysetID]uint64) placement.Shortage {
	return t.shortage(more, 100)
}

// Excess is like Shortage, but counts only the space below placement.JobShare of each disk's capacity.
func (t *Topology) Excess(more map[layout.CopysetID]uint64) placement.Shortage {
	return t.shortage(more, placement.JobShare)
}

// shortage is Shortage for disks that may be filled to a percentage of their capacity.
func (t *Topology) shortage(more map[layout.CopysetID]uint64, percent uint64) placement.Shortage {
	t.w.RLock()
	defer t.w.RUnlock()
	need := placement.DiskBytes{}
	for id, bytes := range more {
		if c := t.Copysets.mu.copysets[id]; c != nil {
			for _, p := range c.rec.Peers {
				need[p.Chunkserver] += bytes
			}
		}
	}
	return worstShortage(t.Chunkservers.withOwed(), need, percent)
}

// worstShortage returns the disk that is furthest beyond a percentage of its capacity once all disks have taken what they
// need. What one takes from a shared file system lowers the capacity of the others, so that counts towards their need.
func worstShortage(servers map[layout.ChunkserverID]*server, need placement.DiskBytes, percent uint64) (worst placement.Shortage) {
	var working []layout.ChunkserverID
	grows := placement.DiskBytes{}
	taken := map[uint64]uint64{} // by file system
	for _, id := range slices.Sorted(maps.Keys(servers)) {
		s := servers[id]
		if !s.up || s.capacity == 0 || s.diskError != "" {
			continue
		}
		working = append(working, id)
		if s.space.FileSystem != 0 {
			grows[id] = need[id] - min(s.space.Spare+s.pending(), need[id])
			taken[s.space.FileSystem] += grows[id]
		}
	}
	for _, id := range working {
		s := servers[id]
		limit := s.capacity - s.capacity/100*(100-percent)
		free := limit - min(s.used-s.pending(), limit)
		wanted := need[id] + s.loses(taken[s.space.FileSystem]-grows[id])/100*percent
		if wanted > 0 { // a disk beyond the limit first has to get back to it
			wanted += s.used - s.pending() - min(s.used-s.pending(), limit)
		}
		if wanted > free+worst.Need-worst.Free {
			worst = placement.Shortage{Disk: id, Need: wanted, Free: free}
		}
	}
	for _, shared := range sharedShortages(servers, working, need, percent) {
		if shared.Need > shared.Free+worst.Need-worst.Free {
			worst = shared
		}
	}
	return worst
}

// sharedShortages adds up the need and the room of each file system that has several of the working disks. They all count the
// same free bytes as the part that they leave, so it has to be left once for all of them.
func sharedShortages(
	servers map[layout.ChunkserverID]*server, working []layout.ChunkserverID, need placement.DiskBytes, percent uint64,
) (out []placement.Shortage) {
	groups := map[uint64][]layout.ChunkserverID{}
	for _, id := range working {
		fs := servers[id].space.FileSystem
		groups[fs] = append(groups[fs], id)
	}
	for _, fs := range slices.Sorted(maps.Keys(groups)) {
		disks := groups[fs]
		if fs == 0 || len(disks) == 1 {
			continue
		}
		sum := placement.Shortage{Disk: slices.MaxFunc(disks, func(a, b layout.ChunkserverID) int { return cmp.Compare(need[a], need[b]) })}
		free, held := servers[disks[0]].common(), uint64(0)
		for _, id := range disks {
			s := servers[id]
			sum.Need += need[id]
			free += s.space.Spare + s.pending()
			held += s.used - s.pending()
		}
		sum.Free = free - min((free+held)/100*(100-percent), free)
		out = append(out, sum)
	}
	return out
}

// FullDisk returns a chunkserver of the given copysets whose disk holds more than placement.JobShare of its capacity,
// or 0 if there is none.
func (t *Topology) FullDisk(in []layout.CopysetID) layout.ChunkserverID {
	t.w.RLock()
	defer t.w.RUnlock()
	servers := t.Chunkservers.withOwed()
	for _, id := range in {
		c := t.Copysets.mu.copysets[id]
		if c == nil {
			continue
		}
		for _, p := range c.rec.Peers {
			if s := servers[p.Chunkserver]; s != nil && s.over() > 0 {
				return p.Chunkserver
			}
		}
	}
	return 0
}

// awaitedLife is how long a report of writes that wait for a disk counts. It covers the time between two heartbeats.
const awaitedLife = 2 * time.Second

// NearlyFull returns the disks that hold more than placement.JobShare of their capacity, or for which writes are waiting. Early in
// a term it returns none, because not all leaders have reported the usage of volumes yet.
func (t *Topology) NearlyFull() map[layout.ChunkserverID]placement.NearlyFullDisk {
	t.w.RLock()
	defer t.w.RUnlock()
	now := t.o.Now()
	if now.Sub(t.began) <= t.o.DownAfter {
		return nil
	}
	out := map[layout.ChunkserverID]placement.NearlyFullDisk{}
	for id, s := range t.Chunkservers.withOwed() {
		switch {
		case s.up && s.diskError == "" && now.Sub(s.awaited) < awaitedLife:
			data := s.space.Content + s.space.Versions + s.space.Incoming // it may reach into the margin
			out[id] = placement.NearlyFullDisk{Needed: data - min(data, s.capacity) + s.capacity/100*placement.PurgeShare, At: s.awaited}
		case s.over() > 0:
			out[id] = placement.NearlyFullDisk{}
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

// Stored returns the bytes of a volume's current content in some copysets, and those that only its versions use, both
// per replica.
func (t *Topology) Stored(volume layout.VolumeID, in []layout.CopysetID) (content, kept uint64) {
	t.w.RLock()
	defer t.w.RUnlock()
	for _, id := range in {
		if c := t.Copysets.mu.copysets[id]; c != nil {
			content += c.usage[volume]
			kept += c.kept[volume].Bytes
		}
	}
	return content, kept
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
