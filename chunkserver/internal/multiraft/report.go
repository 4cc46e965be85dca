package multiraft

import (
	"cmp"
	"slices"
	"time"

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
	// MembersDurable is set if the peer would still know Members after a restart, before it votes or leads.
	MembersDurable bool
	// Takeover and Confirmed are those of Members.Pair.
	Takeover, Confirmed uint64
	// Settled is set if Members is durable, and no later change is in the log or was ordered before the call of Report.
	Settled bool
	// OtherHistory is set if the peer is the only voter since a takeover, and has heard from a later leader.
	OtherHistory bool
	// Match is each peer's last log index as known to the leader. It is nil on other peers.
	Match map[layout.PeerID]uint64
	// NeedSnapshot has the peers whose entry after Match is no longer in the leader's log. Only a leader sets it.
	NeedSnapshot []layout.PeerID
	// LogBytes is the size of the entries after Match, for the peers that the log has to bring up to date. Only a leader sets it.
	LogBytes map[layout.PeerID]int64
	// Lagging has the learners for which writes would wait if they voted. Only a leader sets it.
	Lagging []layout.PeerID
	// UnappliedBytes is the size of the entries after Applied, if some of them are committed.
	UnappliedBytes int64
	// Usage is the allocated bytes of each volume. Only a leader sets it.
	Usage map[layout.VolumeID]int64
	// Versions describes the volumes that have versions. Only a leader sets it.
	Versions map[layout.VolumeID]blockstore.Kept
	// QuietPeriod, if not 0, identifies the period for which the group has been quiesced. While it stays the same, so
	// does the whole report.
	QuietPeriod uint64
	// LastIndex and LastTerm identify the last entry of the log. They are 0 for a peer without data or log.
	LastIndex, LastTerm uint64
	// Leaderless and LeaderlessLonger are the results of raftnode.Node.Leaderless.
	Leaderless       time.Duration
	LeaderlessLonger bool
	// Waited and Idle are the results of raftnode.Node.Waited and Idle.
	Waited time.Duration
	Idle   bool
	// Salvaged is the last salvage that the replica has applied. Members is at least as recent.
	Salvaged copyset.Salvaged
	// Sending is the raft snapshot being sent, or nil.
	Sending *raftsnap.Transfer
	// SendQueued and SendErr are the results of raftsnap.Outgoing.Trouble.
	SendQueued bool
	SendErr    error
	// RemovalErr is the reason why the removal of this replica waits, or on a leader that of a voter. It may be nil.
	RemovalErr error
	// Err is the reason why the group has stopped or is blocked, or nil.
	Err error
	// OutOfSpace is set if Err is due to a full disk. Bytes is then the space that the replica uses.
	OutOfSpace bool
	Bytes      int64
}

// Degraded reports whether the group is missing a replica, which only the leader knows, or has too few voters to lose one.
func (g *Group) Degraded() bool {
	m := g.Members()
	enough := 3
	if m.Pair.Active {
		enough = 2
	}
	return g.node.Report().Degraded || len(m.Conf.GetVoters()) < enough
}

// Report returns the group's current state. Some fields are up to five ticks old.
func (g *Group) Report() Report {
	period := g.node.Period()         // read first: if the state changes before the rest is read, so does the period
	lastChange := g.node.LastChange() // before Applied, which is before Members
	r := Report{
		Copyset: g.id, Peer: g.peer, Applied: g.Applied(), Salvaged: g.content.View().Salvaged(), Members: g.Members(),
		Sending: g.images.Sending(), RemovalErr: g.removalErr(),
	}
	r.SendQueued, r.SendErr = g.images.Trouble()
	r.Leaderless, r.LeaderlessLonger = g.node.Leaderless()
	r.Waited, r.Idle = g.node.Waited(), g.node.Idle()
	changed := g.content.Changed()
	if g.log != nil {
		durable, _ := g.content.Store().Durable()
		r.MembersDurable = max(durable, g.node.SyncedCommit()) >= changed
		r.LastIndex, r.LastTerm = g.logEnd()
	}
	r.Takeover, r.Confirmed, r.OtherHistory = r.Members.Pair.Takeover, r.Members.Pair.Confirmed, g.node.OtherHistory()
	r.Settled = r.MembersDurable && r.Applied >= max(lastChange, g.node.LastChange()) && !r.Members.Joint() && g.node.Err() == nil
	if period%2 == 1 && r.Idle && r.Settled && r.RemovalErr == nil && len(g.content.Store().History().Unswept()) == 0 {
		r.QuietPeriod = period
	}
	r.Err = cmp.Or(g.content.Blocked(), g.refused(), g.spaceErr())
	p := g.node.Report()
	r.Leading = p.Leading
	r.LeaderPeer = p.Leader
	r.Term = p.Term
	r.Commit = p.Commit
	r.Match = p.Match
	if err := g.node.Err(); err != nil {
		r.Err = err
		r.Leading = false
	}
	r.OutOfSpace = outOfSpace(r.Err)
	if r.OutOfSpace {
		r.Bytes = g.storedBytes()
	}
	if r.Leading {
		r.Usage, r.Versions = g.content.Store().Usage(), g.content.Store().History().Kept()
		r.NeedSnapshot = g.needSnapshot(r.Match)
		r.LogBytes = g.missingLogBytes(&r)
		r.Lagging = p.Lagging
	}
	if r.Applied < r.Commit {
		r.UnappliedBytes = g.LogBytesAfter(r.Applied)
	}
	return r
}

// missingLogBytes returns Report.LogBytes.
func (g *Group) missingLogBytes(r *Report) (bytes map[layout.PeerID]int64) {
	for p, index := range r.Match {
		if p == g.peer || index >= r.Commit || slices.Contains(r.NeedSnapshot, p) {
			continue
		}
		if bytes == nil {
			bytes = map[layout.PeerID]int64{}
		}
		bytes[p] = g.LogBytesAfter(index)
	}
	return bytes
}

// needSnapshot returns the other peers that the log cannot bring up to date, sorted.
func (g *Group) needSnapshot(match map[layout.PeerID]uint64) (peers []layout.PeerID) {
	first, err := g.log.FirstIndex()
	if err != nil { // the log is being removed
		return nil
	}
	for p, index := range match {
		if p != g.peer && index+1 < first {
			peers = append(peers, p)
		}
	}
	slices.Sort(peers)
	return peers
}

// logEnd returns the last entry of the log, or zeros if the log is being removed or replaced at this moment.
func (g *Group) logEnd() (index, term uint64) {
	index, err := g.log.LastIndex()
	if err == nil {
		term, err = g.log.Term(index)
	}
	if err != nil {
		return 0, 0
	}
	return index, term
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
