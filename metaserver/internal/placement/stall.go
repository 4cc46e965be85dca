package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// stallMax is how long an operation may make no progress before it is stalled. A stalled operation continues, but does
// not count against the limits.
const stallMax = time.Minute

// reportGapMax is the most that the time between two reports adds to a stall, because silence proves nothing.
const reportGapMax = 5 * time.Second

// restartsMax is how often in a row a raft snapshot may start over and still make progress although it has more to send
// than before. A large one would otherwise be stalled for long after a single change of the leader.
const restartsMax = 2

// Stalled reports whether the copyset's operation has made no progress for stallMax.
func (s *CopysetState) Stalled() bool { return s.Record.Op != nil && s.NoProgress >= stallMax }

// Advancement measures how long a copyset's operation has made no progress. Progress is getting further than before, so
// an operation that keeps starting over makes none. The zero value is ready to use.
type Advancement struct {
	of operationID
	// steps are those that the operation has reached. lag is the fewest entries that the new peer has lacked since hasLag
	// was set.
	steps    []string
	snapshot snapshotProgress
	lag      uint64
	hasLag   bool
	// without is the time without progress, up to the last report.
	without  time.Duration
	reported time.Time
}

// operationID distinguishes the operations of a copyset, and each from its undoing.
type operationID struct {
	oldPeer, newPeer layout.PeerID
	startedUnixMs    int64
	abort            bool
}

func (o *Operation) id() operationID {
	return operationID{o.OldPeer, o.NewPeer, o.StartedUnixMs, o.Abort}
}

// NoProgress returns the time for which an operation, which may be nil, has made no progress.
func (a *Advancement) NoProgress(op *Operation) time.Duration {
	if op == nil || op.id() != a.of {
		return 0
	}
	return a.without
}

// Observe takes the state after a report about a copyset that has an operation. Time does not count while there is no
// leader, while the operation waits for its first turn to send, or while a voter reads its replica before a removal.
func (a *Advancement) Observe(s *CopysetState, now time.Time) {
	if id := s.Record.Op.id(); id != a.of {
		*a = Advancement{of: id, reported: now}
	}
	passed := min(now.Sub(a.reported), reportGapMax)
	a.reported = now
	switch l := s.Leader; {
	case l == nil:
	case a.advance(s):
		a.without = 0
	case s.checksRemoval():
	case !l.SnapshotQueued || l.SnapshotError != "":
		a.without += passed
	}
}

// checksRemoval reports whether the operation waits for the check before a removal: that of the old peer, or that of a
// former replica on the destination.
func (s *CopysetState) checksRemoval() bool {
	destination := s.Reports[s.Record.Op.NewChunkserver]
	return s.Leader.RemovalChecking || destination != nil && destination.RemovalChecking
}

// advance records how far the operation is, and reports whether that is further than before.
func (a *Advancement) advance(s *CopysetState) (further bool) {
	l := s.Leader
	peer := s.Record.Op.NewPeer
	step, _, _ := Step(s)
	if step != StepWait && !slices.Contains(a.steps, step) {
		a.steps = append(a.steps, step)
		further = true
	}
	if l.SnapshotPeer == peer && a.snapshot.advance(l) {
		a.hasLag = false // the log grows meanwhile
		further = true
	}
	if l.SnapshotPeer == peer {
		return further
	}
	m, _ := l.Member(peer)
	if lag := l.Commit - min(m.Match, l.Commit); m.Match > 0 && (!a.hasLag || lag < a.lag) {
		a.lag = lag
		a.hasLag = true
		further = true
	}
	return further
}

// snapshotProgress follows the attempts to send a raft snapshot to one peer. The zero value is ready to use.
//
// An attempt counts its bytes from 0. One that resumes another has a smaller total, so progress is having less left to send.
type snapshotProgress struct {
	begun bool
	// sent and total are from the last report.
	sent, total uint64
	// least is the fewest bytes that were ever left, and mark the fewest since the last tolerated restart.
	least, mark int64
	// restarts counts the tolerated restarts since least has fallen.
	restarts int
}

// advance takes the report of a leader that is sending the raft snapshot, and reports whether that has made progress.
func (p *snapshotProgress) advance(l *ReplicaReport) bool {
	total := int64(l.SnapshotTotal)
	switch {
	case !p.begun:
		*p = snapshotProgress{begun: true, least: total, mark: total}
	case p.restarted(l) && p.restarts < restartsMax:
		p.restarts++
		p.mark = total
	}
	p.sent = l.SnapshotDone
	p.total = l.SnapshotTotal

	left := total - int64(l.SnapshotDone)
	if left < p.least {
		p.least = left
		p.restarts = 0
	}
	further := left < p.mark
	p.mark = min(p.mark, left)
	return further
}

// restarted reports whether a report is about another attempt than the last one was.
func (p *snapshotProgress) restarted(l *ReplicaReport) bool {
	return l.SnapshotDone < p.sent || l.SnapshotTotal != p.total
}
