package topology

import (
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A disk that is down, or behind, limits no growth by itself, but later receives all that it has missed. So the other disks of its
// copysets admit only as much growth as it has room for. The caller of these functions holds the lock, at least for reading.

// room returns the bytes that a disk has left once it holds all its copysets, with what they owe. known is false until their
// leaders have reported.
func (cs *Copysets) room(s *server) (bytes int64, known bool) {
	bytes = int64(s.capacity)
	for id := range s.copysets {
		c := cs.get(id)
		if !slices.ContainsFunc(c.rec.Peers, func(p placement.Peer) bool { return p.Chunkserver == s.rec.ID }) {
			continue
		}
		if c.usage == nil {
			return 0, false
		}
		bytes -= int64(c.bytes + cs.owed(c))
	}
	return bytes, s.capacity > 0
}

// returning reports whether a peer is the replica of a pair that has lost its vote in a takeover.
func (c *copyset) returning(p placement.Peer) bool {
	return c.rec.Pair != nil && c.rec.Op == nil && p.Role != placement.Voter
}

// absentPartners returns the disks that miss writes of the copysets with reserved volumes which s has too.
func (cs *Copysets) absentPartners(s *server) map[layout.ChunkserverID]*server {
	now := cs.t.o.Now()
	if cs.t.young(now) {
		return nil
	}
	absent := map[layout.ChunkserverID]*server{}
	for id := range s.copysets {
		c := cs.get(id)
		for _, p := range c.rec.Peers {
			other := cs.t.Chunkservers.get(p.Chunkserver)
			if other == nil || other == s || other.diskError != "" || len(cs.t.reserved.in[id]) == 0 {
				continue
			}
			behind := slices.ContainsFunc(c.catchUps, func(u placement.CatchUp) bool { return u.Chunkserver == p.Chunkserver })
			if !other.up || other.overdue(now) || c.returning(p) || behind {
				absent[p.Chunkserver] = other
			}
		}
	}
	return absent
}

// keptForAbsent returns by how much a disk's room exceeds that of its absent partners.
func (cs *Copysets) keptForAbsent(s *server) (bytes uint64) {
	if len(cs.t.reserved.in) == 0 {
		return 0
	}
	own, known := cs.room(s)
	for _, other := range cs.absentPartners(s) {
		if theirs, ok := cs.room(other); ok && known {
			bytes = max(bytes, uint64(max(own-max(theirs, 0), 0)))
		}
	}
	return bytes
}
