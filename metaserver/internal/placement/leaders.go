package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// leaderLag is the maximum number of entries by which a follower may lag and still be made leader.
const leaderLag = 64

// LeaderMove is a leader to move.
type LeaderMove struct {
	Copyset layout.CopysetID
	// To is the new leader.
	To layout.PeerID
}

// BalanceLeaders returns at most one leader to move. Repeated moves bring the leader counts of a pool's chunkservers
// within one of each other. A draining chunkserver should lead nothing. EvacuateLeaders handles slow and avoided
// chunkservers, and a failed disk has no leaders. avoid reports whether a copyset's leader moved recently.
//
// A chunkserver that is returning after a takeover gets leaders only from a draining one. Its catch-up may fill the link,
// and a move stops writes for several round trips.
func BalanceLeaders(c *Cluster, avoid func(layout.CopysetID) bool) (LeaderMove, bool) {
	leads := map[layout.ChunkserverID]int{}
	returning := map[layout.ChunkserverID]bool{}
	for _, s := range c.Copysets {
		if s.Leader != nil {
			leads[s.LeaderOn]++
		}
		if p, ok := s.Record.Returning(); ok {
			returning[p.Chunkserver] = true
		}
	}
	best := LeaderMove{}
	gain := 1
	for _, s := range c.Copysets {
		from := c.Servers[s.LeaderOn]
		if s.Leader == nil || s.Record.Op != nil || from == nil || from.Slow || from.Avoided || from.Maintenance || avoid(s.Record.ID) {
			continue
		}
		if from.SlowSyncs && !from.Draining { // the move would stop the copyset for several syncs
			continue
		}
		load := leads[from.ID]
		if from.Draining {
			load += len(c.Copysets) + 2
		}
		for _, m := range s.Leader.Members {
			g := load - leads[m.Chunkserver]
			if g <= gain || returning[m.Chunkserver] && !from.Draining {
				continue
			}
			if to := c.Servers[m.Chunkserver]; to != nil && to != from && to.leads() && ready(c, s, m) {
				best = LeaderMove{Copyset: s.Record.ID, To: m.ID}
				gain = g
			}
		}
	}
	return best, best.To != 0
}

// HasSuccessor reports whether a working voter outside maintenance could lead the copyset.
func (s *CopysetState) HasSuccessor(c *Cluster) bool {
	voters, live := s.Voters(c)
	return live > voters/2 && slices.ContainsFunc(s.Record.Peers, func(p Peer) bool {
		return p.Role == Voter && s.live(c, p) && c.Servers[p.Chunkserver].leadsForMaintenance()
	})
}

// leadsForMaintenance reports whether s is a better place for a leader than a chunkserver that is about to stop.
func (s *Server) leadsForMaintenance() bool { return !s.Maintenance && !s.Avoided && s.DiskError == "" }

// ready reports whether a member can take over as leader immediately.
func ready(c *Cluster, s *CopysetState, m Member) bool {
	srv := c.Servers[m.Chunkserver]
	return srv != nil && srv.Up && s.Near(m.ID)
}

// Near reports whether a voter is healthy, at most leaderLag entries behind the leader, and not catching up. One that has
// the entries but has yet to apply them would serve no I/O as a leader.
func (s *CopysetState) Near(p layout.PeerID) bool {
	m, ok := s.Leader.Member(p)
	_, catchingUp := s.CatchUp(p)
	return ok && m.Role == Voter && m.Match+leaderLag >= s.Leader.Commit && s.works(m.Chunkserver, p) && !catchingUp
}
