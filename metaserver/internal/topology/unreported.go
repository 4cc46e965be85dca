package topology

import (
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Unreported returns the copysets in which no majority of the voters has sent a heartbeat in this term. Such a copyset
// may have served a history that the metadata lacks, which only the marks in those heartbeats would reveal.
func (t *Topology) Unreported() map[layout.CopysetID]bool {
	t.w.RLock()
	defer t.w.RUnlock()

	out := map[layout.CopysetID]bool{}
	for id, c := range t.Copysets.all() {
		if !hasMajority(c.rec, t.hasReported) {
			out[id] = true
		}
	}
	return out
}

// hasReported reports whether a chunkserver has sent a heartbeat in this term. The caller holds the lock.
func (t *Topology) hasReported(id layout.ChunkserverID) bool {
	s := t.Chunkservers.get(id)
	return s != nil && !s.beat.IsZero()
}

// HasMajorities reports whether some chunkservers include a majority of the voters of each copyset. One that has never had a
// leader does not count.
func (t *Topology) HasMajorities(among func(layout.ChunkserverID) bool) bool {
	t.w.RLock()
	defer t.w.RUnlock()

	for _, c := range t.Copysets.all() {
		if c.rec.Founded && !hasMajority(c.rec, among) {
			return false
		}
	}
	return true
}

func hasMajority(rec *placement.Copyset, among func(layout.ChunkserverID) bool) bool {
	voters, included := 0, 0
	for _, p := range rec.Peers {
		if p.Role != placement.Voter {
			continue
		}
		voters++
		if among(p.Chunkserver) {
			included++
		}
	}
	return included > voters/2
}
