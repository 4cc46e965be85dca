package multiraft

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Report describes a group.
type Report struct {
	Copyset    layout.CopysetID
	Peer       layout.PeerID
	Leading    bool
	LeaderPeer layout.PeerID
	Term       uint64
	Applied    uint64
	Commit     uint64
	Members    *copyset.Members
	// Kept: the peer knows Members after a restart too, before it votes or leads.
	Kept bool
	// Match is the last log entry of each peer, as far as this leader knows; nil if this peer does not lead.
	Match map[layout.PeerID]uint64
	// Usage is the allocated bytes of each volume; from a leader.
	Usage map[layout.VolumeID]int64
	// Versions has the volumes with versions; from a leader.
	Versions map[layout.VolumeID]blockstore.Kept
	// Still, if not 0, numbers the time for which the group is quiet: as long as it is the same, so is the whole report.
	Still uint64
	// Sending is the image that is being sent, or nil.
	Sending *raftsnap.Transfer
	// Err is the reason why the group stopped or can not go on at the moment, or nil.
	Err error
}

// Lacking tells, where the group is led, whether it has fewer replicas than it should.
func (g *Group) Lacking() bool { return g.node.Report().Lacking }

// Report returns the present state of the group, some of it up to five ticks old.
func (g *Group) Report() Report {
	period := g.node.Period() // first: if the state changes before the rest is read, the period does too
	r := Report{
		Copyset: g.id, Peer: g.peer, Applied: g.Applied(), Members: g.Members(), Sending: g.images.Sending(),
	}
	if changed := g.content.Changed(); g.log != nil {
		durable, _ := g.content.Store().Durable()
		r.Kept = max(durable, g.log.HardState().GetCommit()) >= changed
	}
	if period%2 == 1 && r.Kept && len(g.content.Store().History().Unswept()) == 0 {
		r.Still = period
	}
	r.Err = g.content.Blocked()
	p := g.node.Report()
	r.Leading, r.LeaderPeer, r.Term, r.Commit, r.Match = p.Leading, p.Leader, p.Term, p.Commit, p.Match
	if err := g.node.Err(); err != nil {
		r.Err, r.Leading = err, false
	}
	if r.Leading {
		r.Usage, r.Versions = g.content.Store().Usage(), g.content.Store().History().Kept()
	}
	return r
}

// Reports returns the reports of all groups, by copyset.
func (h *Host) Reports() []Report {
	all := h.groups.Load().all
	out := make([]Report, 0, len(all))
	for _, g := range all {
		out = append(out, g.Report())
	}
	return out
}
