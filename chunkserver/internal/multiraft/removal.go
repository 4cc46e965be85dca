package multiraft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sched"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Invariant: a former peer's replica is deleted only after a voter has confirmed that it needs none of its blocks.
//
//	former peer                         voter
//	PrepareRemoval ── CheckRemoval ──►  has it just installed a raft snapshot without placeholders? ──► allowed
//	                                    otherwise it reads all its blocks (removal_check.go)
//	               ◄── ReadBlocks ────  for each damaged one
//	Host.Remove    ◄── allowed ───────  once each is repaired, overwritten, or known to be damaged there too
//
// Nothing of this is stored. After a restart, or with another voter, the check starts over.

const (
	// removalWaitKept is how long the reason why a removal waits is reported after the last order.
	removalWaitKept = time.Minute
	// removalGrace is how long any reason is reported as ErrChecking. A voter may just lag, or restart.
	removalGrace = 10 * time.Second
)

var (
	// ErrRemovalWaits means that a replica is kept for now, because it may have a block that the others lack.
	ErrRemovalWaits = errors.New("multiraft: the removal waits")
	// ErrChecking means that a voter has yet to read its replica.
	ErrChecking = errors.New("a voter is reading its replica")
	// errStillMember means that the voter has yet to apply the peer's removal, or that the order is stale.
	errStillMember = errors.New("the peer is still a member")
	// errOnlyVoter means that a replica has continued alone, so the membership that lacks it is another history.
	errOnlyVoter = errors.New("the replica has taken over, and may have writes that no other has")
	// errCannotConfirm means that a replica's own future is uncertain, so no other one may rely on it.
	errCannotConfirm = errors.New("its replica has stopped, is no voter, or lacks entries")
)

// Removal asks a voter whether a peer's replica may be deleted.
type Removal struct {
	Copyset     layout.CopysetID
	Peer        layout.PeerID
	Chunkserver layout.ChunkserverID
	// Applied is the peer's applied index, and Salvage the number of its last salvage.
	Applied, Salvage uint64
	// Start makes the voter read its replica, if it cannot respond otherwise.
	Start bool
}

// removalWait is the reason why the last order, at the time last, could not be executed. since is when the orders began
// to fail, or the last time at which the reason was ErrChecking.
type removalWait struct {
	err         error
	since, last time.Duration
}

// PrepareRemoval returns nil if this replica, whose peer is no longer a member, may be deleted. Otherwise it returns
// ErrRemovalWaits, and must be called again. voters are the chunkservers of the current voters, or nil if they are
// unknown.
func (g *Group) PrepareRemoval(ctx context.Context, voters []layout.ChunkserverID) error {
	g.leftAfter.Store(new(g.Salvage())) // first, so that two former peers cannot rely on each other

	cs, err := g.host.cfg.Store.Copyset(g.id)
	if errors.Is(err, blockstore.ErrNotFound) || err == nil && contentBytes(cs) == 0 {
		return g.noteRemoval(nil)
	}
	if err != nil {
		return g.noteRemoval(err)
	}

	if m := g.Members(); m.Pair.AloneSince != 0 && m.Voter(g.peer) {
		return g.noteRemoval(errOnlyVoter)
	}

	if len(voters) == 0 {
		voters = voterChunkservers(g.Members())
	}
	voters = slices.DeleteFunc(slices.Clone(voters), func(cs layout.ChunkserverID) bool { return cs == g.host.cfg.Self })

	applied, _ := cs.Applied()
	q := Removal{Copyset: g.id, Peer: g.peer, Chunkserver: g.host.cfg.Self, Applied: applied, Salvage: g.Salvage()}
	return g.noteRemoval(g.askVoters(ctx, voters, q))
}

// leaving reports whether the replica is to be deleted. A later salvage makes its peer a member again.
func (g *Group) leaving() bool {
	salvage := g.leftAfter.Load()
	return salvage != nil && *salvage == g.Salvage()
}

// askVoters returns nil if any voter allows a removal. Otherwise it has one of them read its replica.
func (g *Group) askVoters(ctx context.Context, voters []layout.ChunkserverID, q Removal) error {
	responses, allowed := g.askAll(ctx, voters, q)
	if allowed {
		return nil
	}

	first := func(target error) int {
		return slices.IndexFunc(responses, func(err error) bool { return errors.Is(err, target) })
	}
	if i := first(ErrChecking); i >= 0 {
		q.Start = true
		return g.host.cfg.Transport.CheckRemoval(ctx, voters[i], q)
	}
	if i := first(apply.ErrUnreadable); i >= 0 {
		return responses[i]
	}

	if len(responses) == 0 {
		return errors.New("no voter is known")
	}
	return fmt.Errorf("no voter confirms that it has all blocks: chunkserver %d: %w", voters[0], responses[0])
}

// askAll asks the voters concurrently. It returns their responses, unless one of them allows the removal.
func (g *Group) askAll(ctx context.Context, voters []layout.ChunkserverID, q Removal) (responses []error, allowed bool) {
	tasks := g.host.clock.NewTasks()
	defer tasks.Stop()

	type response struct {
		voter int
		err   error
	}
	got := make(chan response, len(voters))
	for i, cs := range voters {
		tasks.Run(func(ctx context.Context) { got <- response{i, g.host.cfg.Transport.CheckRemoval(ctx, cs, q)} })
	}

	responses = make([]error, len(voters))
	for range voters {
		r, err := sched.Recv(ctx, g.host.clock, got, g.host.stopped)
		if err != nil {
			return slices.Repeat([]error{err}, len(voters)), false
		}
		if r.err == nil {
			return nil, true
		}
		responses[r.voter] = r.err
	}
	return responses, false
}

// CheckRemoval returns nil if a peer is no member, and this replica has every block that the peer's replica could supply.
// It returns ErrChecking until it has been read. It does not block.
func (g *Group) CheckRemoval(q Removal) error {
	if g.Members().Has(q.Peer) {
		return errStillMember
	}
	return g.checkBlocks(q)
}

// checkBlocks is CheckRemoval for a peer that may be a member.
func (g *Group) checkBlocks(q Removal) error {
	reliable := g.node.Err() == nil && !g.leaving() && g.Members().Voter(g.peer)
	behind := q.Salvage == g.Salvage() && g.Applied() < q.Applied // after a salvage, indexes cannot be compared
	if !reliable || behind || g.Salvage() < q.Salvage {
		return errCannotConfirm
	}

	if at := time.Duration(g.intact.Load()); at != 0 && g.host.now()-at < checkValid {
		return nil
	}
	return g.host.checks.result(checkKey{g, q.Peer, g.Salvage()}, q.Start, func() checkFunc { return g.restoreFrom(q.Chunkserver) })
}

// checkChange delays the removal of a voter if this replica would be the only one. PrepareRemoval would come too late: until
// this replica has been checked, reads may need the other's blocks. That includes the last learner after a takeover, if it is
// there to supply them.
//
// A voter that cannot read a block may leave, so that the quorum does not depend on its disk.
func (g *Group) checkChange(c *copyset.Change) error {
	m := g.Members()
	lastLearner := m.Pair.AloneSince != 0 && len(m.Chunkservers) == 2
	i := slices.IndexFunc(c.Changes, func(ch copyset.MemberChange) bool {
		return ch.Kind == copyset.Remove && (m.Voter(ch.Peer) || lastLearner && g.host.nodes.Liveness().Alive(m.Chunkservers[ch.Peer]))
	})
	if i < 0 || c.Changes[i].Peer == g.peer || !g.Leading() {
		return nil
	}

	peer := c.Changes[i].Peer
	q := Removal{Copyset: g.id, Peer: peer, Chunkserver: m.Chunkservers[peer], Start: true}
	alone := len(c.Changes) == 1 && (len(m.Conf.GetVoters()) == 2 || lastLearner)
	if !alone {
		return g.noteRemoval(nil)
	}

	err := g.checkBlocks(q)
	if errors.Is(err, apply.ErrUnreadable) {
		err = nil
	}
	return g.noteRemoval(err)
}

// noteRemoval keeps the reason why a removal waits for the report, and returns it as ErrRemovalWaits. err may be nil.
func (g *Group) noteRemoval(err error) error {
	if err == nil {
		g.removalWait.Store(nil)
		return nil
	}

	now := g.host.now()
	next := &removalWait{err: err, since: now, last: now}
	w := g.removalWait.Load()
	before := g.removalErr()
	if w != nil && before != nil && !errors.Is(err, ErrChecking) {
		next.since = w.since
	}
	g.removalWait.Store(next)

	if errors.Is(before, ErrChecking) && !errors.Is(g.removalErr(), ErrChecking) {
		g.host.event("replica kept until a voter has all its blocks", g, err)
	}
	return fmt.Errorf("%w: %w", ErrRemovalWaits, err)
}

// removalErr returns the reason why a removal waits, or nil.
func (g *Group) removalErr() error {
	switch w := g.removalWait.Load(); {
	case w == nil || g.host.now()-w.last > removalWaitKept:
		return nil
	case w.last-w.since < removalGrace:
		return ErrChecking
	default:
		return w.err
	}
}

// voterChunkservers returns the chunkservers of the voters.
func voterChunkservers(m *copyset.Members) (all []layout.ChunkserverID) {
	for _, p := range m.Others(0) {
		if m.Voter(p) {
			all = append(all, m.Chunkservers[p])
		}
	}
	return all
}
