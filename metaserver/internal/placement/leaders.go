package placement

import "github.com/ashlar-storage/ashlar/storage/layout"

// leaderLag: a follower that is behind by more entries is not made leader.
const leaderLag = 64

// LeaderMove is a leader to move.
type LeaderMove struct {
	Copyset layout.CopysetID
	// To is the new leader.
	To layout.PeerID
}

// BalanceLeaders returns one leader to move, or none. The moves make the numbers of leaders in a pool differ by one at most
// between chunkservers. A draining chunkserver should lead nothing. EvacuateLeaders handles slow and shunned chunkservers, and a
// failed disk has no leader. avoid tells which copysets moved lately.
func BalanceLeaders(c *Cluster, avoid func(layout.CopysetID) bool) (LeaderMove, bool) {
	leads := map[layout.ChunkserverID]int{}
	for _, s := range c.Copysets {
		if s.Leader != nil {
			leads[s.LeaderOn]++
		}
	}
	best, gain := LeaderMove{}, 1
	for _, s := range c.Copysets {
		from := c.Servers[s.LeaderOn]
		if s.Leader == nil || s.Record.Op != nil || from == nil || from.Slow || from.Avoided || avoid(s.Record.ID) {
			continue
		}
		for _, m := range s.Leader.Members {
			to := c.Servers[m.Chunkserver]
			if to == nil || to == from || !to.leads() || !ready(c, s, m) {
				continue
			}
			g := leads[from.ID] - leads[to.ID]
			if from.Draining {
				g += len(c.Copysets) + 2
			}
			if g > gain {
				best, gain = LeaderMove{Copyset: s.Record.ID, To: m.ID}, g
			}
		}
	}
	return best, best.To != 0
}

// ready tells whether a member can take over at once.
func ready(c *Cluster, s *CopysetState, m Member) bool {
	srv := c.Servers[m.Chunkserver]
	return srv != nil && srv.Up && s.near(m.ID)
}

// near tells whether a voter works and lacks at most leaderLag entries of the leader's log.
func (s *CopysetState) near(p layout.PeerID) bool {
	m, ok := s.Leader.Member(p)
	rep := s.Reports[m.Chunkserver]
	return ok && m.Role == Voter && m.Match+leaderLag >= s.Leader.Commit && rep != nil && rep.Peer == p && rep.Error == ""
}
