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

// restartsMax is how often a raft snapshot may start over and still make progress with bytes that were sent before. A
// large one would otherwise be stalled for long after a single change of the leader.
const restartsMax = 2

// Stalled reports whether the copyset's operation has made no progress for stallMax.
func (s *CopysetState) Stalled() bool { return s.Record.Op != nil && s.NoProgress >= stallMax }

// Advancement measures how long a copyset's operation has made no progress. Progress is getting further than before, so
// an operation that keeps starting over makes none. The zero value is ready to use.
type Advancement struct {
	of operationID
	// steps are those that the operation has reached. sent is the most that a raft snapshot has sent, and lag the fewest
	// entries that the new peer has lacked since hasLag was set.
	steps  []string
	sent   uint64
	lag    uint64
	hasLag bool
	// restarts is how often sent has been reset.
	restarts int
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
	if l.SnapshotPeer == peer && l.SnapshotDone < a.sent && a.restarts < restartsMax {
		a.restarts++
		a.sent = 0
	}
	if l.SnapshotPeer == peer && l.SnapshotDone > a.sent {
		a.sent = l.SnapshotDone
		further = true
	}
	m, _ := l.Member(peer)
	if lag := l.Commit - min(m.Match, l.Commit); m.Match > 0 && (!a.hasLag || lag < a.lag) {
		a.lag = lag
		a.hasLag = true
		further = true
	}
	return further
}
