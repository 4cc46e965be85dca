package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A voter that has missed writes gets them from the leader's log, or by a raft snapshot if the log no longer has them.
// Either can take hours. The rules:
//
//  1. A catch-up begins when a working voter has not applied an entry that its leader committed behindFor earlier.
//  2. It ends when the voter has applied those entries, and its log is near the leader's end. Only reports show that, so it
//     continues while the copyset has no leader, and a new leader's first report counts in full. While the replica
//     does not work, it has none. Afterwards it has to get further than before, because it may fail at the same point again.
//  3. It is stalled after stallMax in which it has neither moved nor waited for others that do. Only the time that the
//     leader's reports cover counts.

// CatchUpPhase is how a voter gets what it has missed.
type CatchUpPhase uint8

// The phases.
const (
	// FromLog means that the voter receives or applies entries of the log.
	FromLog CatchUpPhase = iota
	// SnapshotWaits means that it needs a raft snapshot that is not being sent.
	SnapshotWaits
	// FromSnapshot means that it receives a raft snapshot.
	FromSnapshot
)

// CatchUp is a voter that is catching up.
type CatchUp struct {
	Peer        layout.PeerID
	Chunkserver layout.ChunkserverID
	Phase       CatchUpPhase
	// Left is the bytes that remain of the phase.
	Left uint64
	// Estimated is true if no report has Left.
	Estimated bool
	// Applied is the voter's applied index, and Commit the leader's commit index.
	Applied, Commit uint64
	// Sent is the progress of the current attempt in FromSnapshot.
	Sent uint64
	// Moved is when it last made progress, or zero. Waiting is true while it waits for its turn.
	Moved   time.Time
	Waiting bool
	// NoProgress is the time of rule 3.
	NoProgress time.Duration

	match    uint64
	snapshot snapshotProgress
	// reported is the time of the leader's last report.
	reported time.Time
}

// replica identifies a member of a copyset.
type replica struct {
	copyset layout.CopysetID
	peer    layout.PeerID
}

// UpperBound reports whether Left is the size of the whole copyset, because the raft snapshot has not begun.
func (u *CatchUp) UpperBound() bool { return u.Phase == SnapshotWaits && u.Estimated }

// Stalled applies rule 3.
func (u *CatchUp) Stalled() bool { return u.NoProgress >= stallMax }

// CatchUp returns the catch-up of a peer, if it has one.
func (s *CopysetState) CatchUp(p layout.PeerID) (CatchUp, bool) {
	i := slices.IndexFunc(s.CatchUps, func(u CatchUp) bool { return u.Peer == p })
	if i < 0 {
		return CatchUp{}, false
	}
	return s.CatchUps[i], true
}

// CatchUps returns the next value of CopysetState.CatchUps, for the copysets in which it is not empty. Call it after Check.
func (t *Links) CatchUps(c *Cluster, now time.Time) map[layout.CopysetID][]CatchUp {
	t.mu.Lock()
	defer t.mu.Unlock()

	out := map[layout.CopysetID][]CatchUp{}
	sending := map[layout.ChunkserverID]bool{}
	receiving := map[layout.ChunkserverID]bool{}
	copying := map[layout.ChunkserverID]bool{}
	for _, s := range c.Copysets {
		if s.Leader != nil && s.Leader.SnapshotPeer != 0 {
			sending[s.LeaderOn] = true
		}
		for _, p := range s.Record.Peers {
			if u, ok := t.catchUp(s, p, now); ok {
				out[s.Record.ID] = append(out[s.Record.ID], u)
				receiving[u.Chunkserver] = receiving[u.Chunkserver] || u.Moved.Equal(now)
				copying[u.Chunkserver] = copying[u.Chunkserver] || s.Leader != nil && u.Phase == FromSnapshot && !u.Stalled()
			}
		}
	}

	for _, s := range c.Copysets {
		if s.Leader == nil {
			continue
		}
		for i := range out[s.Record.ID] {
			u := &out[s.Record.ID][i]
			forSender := u.Phase == SnapshotWaits && s.Leader.SnapshotError == "" && sending[s.LeaderOn]
			forDisk := u.Phase == FromLog && receiving[u.Chunkserver]
			forReceiver := u.Phase == SnapshotWaits && copying[u.Chunkserver] // it takes only a few at a time, and refuses the rest
			u.Waiting = forSender || forDisk || forReceiver
			u.countTime(t.beats(s.LeaderOn).to, now)
		}
	}
	t.remember(c, out)
	return out
}

// remember updates Links.furthest from the current catch-ups. It keeps an interrupted one until the voter has caught up.
func (t *Links) remember(c *Cluster, current map[layout.CopysetID][]CatchUp) {
	before := t.furthest
	t.furthest = map[replica]CatchUp{}
	for _, s := range c.Copysets {
		for _, p := range s.Record.Peers {
			id := replica{s.Record.ID, p.ID}
			u, known := before[id]
			if known && (!s.works(p.Chunkserver, p.ID) || s.Reports[p.Chunkserver].Applied < u.Commit) {
				t.furthest[id] = u
			}
		}
		for _, u := range current[s.Record.ID] {
			t.furthest[replica{s.Record.ID, u.Peer}] = u
		}
	}
}

// catchUp applies rules 1 and 2 to a peer, and returns its catch-up if it has one.
func (t *Links) catchUp(s *CopysetState, p Peer, now time.Time) (CatchUp, bool) {
	if p.Role != Voter && !s.awaits(p) || !s.works(p.Chunkserver, p.ID) || p.Chunkserver == s.LeaderOn {
		return CatchUp{}, false
	}
	u, begun := s.CatchUp(p.ID)
	l := s.Leader
	if l == nil {
		u.Waiting = false
		return u, begun
	}
	m, member := l.Member(p.ID)
	if !member {
		return CatchUp{}, false
	}

	applied := s.Reports[p.Chunkserver].Applied
	if !begun {
		// A dead follower still counts as up for a few seconds.
		alive := t.beats(s.LeaderOn).to.Sub(t.beats(p.Chunkserver).to) <= gapMax
		if !alive || applied >= t.due(s) {
			return CatchUp{}, false
		}
		u = t.furthest[replica{s.Record.ID, p.ID}]
		u.Peer = p.ID
		u.Chunkserver = p.Chunkserver
		u.Applied = max(u.Applied, applied)
		u.match = max(u.match, m.Match)
		u.reported = t.beats(s.LeaderOn).to
	} else if m.Match+leaderLag >= l.Commit && applied >= t.commits[s.Record.ID].samples[0].index {
		return CatchUp{}, false
	}
	if u.observe(s, m) {
		u.Moved = now
	}
	return u, true
}

// observe takes the reports about the voter, and reports whether it has made progress.
func (u *CatchUp) observe(s *CopysetState, m Member) (moved bool) {
	l := s.Leader
	rep := s.Reports[m.Chunkserver]
	moved = rep.Applied > u.Applied || m.Match > u.match
	u.Applied = max(u.Applied, rep.Applied)
	u.match = max(u.match, m.Match)
	u.Commit = max(l.Commit, u.Applied)
	u.Sent = 0

	switch {
	case l.SnapshotPeer == m.ID:
		u.Phase = FromSnapshot
		u.Sent = l.SnapshotDone
		u.Left = l.SnapshotTotal - min(l.SnapshotDone, l.SnapshotTotal)
		u.Estimated = false
		return u.snapshot.advance(l) || moved
	case m.NeedsSnapshot && max(rep.LastIndex, rep.Applied) < l.Commit: // a new leader does not know yet what the voter has
		u.Phase = SnapshotWaits
		u.Estimated = !u.snapshot.begun // otherwise it resumes
		if u.Estimated {
			u.Left = s.Bytes
		}
		return moved
	}

	u.Phase = FromLog
	u.snapshot = snapshotProgress{}
	u.Left = m.LogBytes + rep.UnappliedBytes
	u.Estimated = u.Left == 0 && u.Applied < u.Commit
	if u.Estimated {
		u.Left = (u.Commit - u.Applied) * layout.BlockSize
	}
	return moved
}

// countTime applies rule 3. reported is the time of the leader's last report.
func (u *CatchUp) countTime(reported, now time.Time) {
	passed := min(max(reported.Sub(u.reported), 0), reportGapMax)
	u.reported = reported
	switch {
	case u.Moved.Equal(now):
		u.NoProgress = 0
	case !u.Waiting:
		u.NoProgress += passed
	}
}
