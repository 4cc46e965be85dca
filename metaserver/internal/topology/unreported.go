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
		if !t.votersReported(c.rec) {
			out[id] = true
		}
	}
	return out
}

// votersReported reports whether a majority of a copyset's voters has sent a heartbeat in this term. The caller holds the
// lock.
func (t *Topology) votersReported(rec *placement.Copyset) bool {
	voters, heard := 0, 0
	for _, p := range rec.Peers {
		if p.Role != placement.Voter {
			continue
		}
		voters++
		s := t.Chunkservers.get(p.Chunkserver)
		if s != nil && !s.beat.IsZero() {
			heard++
		}
	}
	return heard > voters/2
}
