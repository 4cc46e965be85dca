package raftnode

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

type progress = tracker.Progress

const (
	// reportTicks is after how many ticks a node's report is made anew.
	reportTicks = 5
	// eagerTicks is for how long the founding peer that is meant to lead tries to, each second tick.
	eagerTicks = 20
)

// Node is the raft node of this chunkserver's peer in one copyset. Its exported methods may be called from any
// goroutine, unless they say otherwise.
type Node struct {
	id        layout.CopysetID
	peer      layout.PeerID
	w         *worker
	log       *raftlog.Group
	replica   Replica
	images    *raftsnap.Outgoing
	proposals *proposals

	published
	owned
}

// published is the state that the worker of a node publishes, for all.
type published struct {
	lease     atomic.Int64  // end of the read lease on the workers' clock, 0: none
	leading   atomic.Bool   // raft leads here
	period    atomic.Uint64 // counts the times that its clock was started and stopped; odd: it stands still
	used      atomic.Bool   // it was read from since its last tick
	leader    atomic.Uint64 // chunkserver of the leader, 0: not known
	told      atomic.Uint64 // see Told
	report    atomic.Pointer[Report]
	failure   atomic.Pointer[error]
	appending atomic.Int32 // appends that the log writer has
}

// owned is the part of a node that its worker alone uses.
type owned struct {
	raw     *raft.RawNode
	members *copyset.Members
	// As of the last Ready.
	state        raft.StateType
	lead         layout.PeerID
	term, commit uint64
	// hard is the state that the log has, or gets with the next entries; it is never changed.
	hard *raftpb.HardState

	dirty, dead, applying bool // applying: raft collects the entries to apply
	props                 []*Proposal
	ticks                 int
	eager                 int    // ticks for which a founding peer that is meant to lead still tries to
	appliedTerm           uint64 // the term of the last applied entry
	quarantine            time.Duration
	doubt                 *doubt                                 // whether the directory is the newest one, nil: it is
	seen                  map[layout.PeerID]layout.ChunkserverID // the chunkservers of peers that are not members yet

	commits lateCommits      // leader
	retries raftsnap.Retries // leader

	readLease
	succession
	idleness
	installation
}

// Restarted notes, before Start, that the peer may have made promises that are not known. doubtful: its directory may be
// an older copy, until Trust.
func (n *Node) Restarted(doubtful bool) {
	a := n.w.all
	n.quarantine = a.now() + time.Duration(a.cfg.ElectionTicks)*a.cfg.Tick
	if doubtful {
		n.doubt = newDoubt(uint64(a.pulse.Own()))
	}
}

// Campaign has a founding peer campaign at once, and for a while again. It is called before Start.
func (n *Node) Campaign() { n.eager = eagerTicks }

// Start makes the node of raft's library. Log and hard state are as Resume left them. The replica has applied the entry
// of that index and term, and has the members.
func (n *Node) Start(log *raftlog.Group, hard *raftpb.HardState, members *copyset.Members, index, term uint64) error {
	c := n.w.all.cfg
	raw, err := raft.NewRawNode(&raft.Config{
		ID: uint64(n.peer), ElectionTick: c.ElectionTicks, HeartbeatTick: c.HeartbeatTicks,
		Storage: &storage{Group: log, n: n, hard: hard, conf: members.Conf}, Applied: index, AsyncStorageWrites: true,
		MaxSizePerMsg: c.MessageBytes, MaxCommittedSizePerReady: c.InflightBytes,
		MaxInflightMsgs: c.InflightMessages, MaxInflightBytes: c.InflightBytes,
		CheckQuorum: true, PreVote: true, DisableProposalForwarding: true, StepDownOnRemoval: true,
		Logger: raftLogger{n.w.all.log.With(zap.Uint64("copyset", uint64(n.id)))},
	})
	if err != nil {
		return err
	}
	n.log, n.members = log, members
	n.raw, n.appliedTerm = raw, term
	n.told.Store(index)
	n.term, n.commit = hard.GetTerm(), hard.GetCommit()
	n.hard = hard
	return nil
}

// Break ends a node that has not been started. It reports the reason from then on.
func (n *Node) Break(err error) {
	n.dead = true
	n.failure.Store(&err)
	n.proposals.Abandon(n.failed(), true)
	n.Event("copyset stopped", err)
}

// End answers all that waits, when the workers have been closed.
func (n *Node) End() {
	n.failure.CompareAndSwap(nil, new(ErrStopped))
	n.lease.Store(0)
	n.proposals.Abandon(n.notLeader(), true)
}

// Event logs a change of state of the copyset.
func (n *Node) Event(what string, err error) {
	fields := append(make([]zap.Field, 0, 3), zap.Uint64("copyset", uint64(n.id)), zap.Uint64("peer", uint64(n.peer)))
	if err != nil {
		n.w.all.log.Warn(what, append(fields, zap.Error(err))...)
		return
	}
	n.w.all.log.Info(what, fields...)
}

// Leading tells whether raft leads here, which is no promise: only Leased and a proposal's outcome are.
func (p *published) Leading() bool { return p.leading.Load() }

// Err returns the reason why the node stopped, or nil.
func (p *published) Err() error {
	if e := p.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// Told returns the last applied index that raft has heard of. It may read the entries behind that index.
func (p *published) Told() uint64 { return p.told.Load() }

func (p *published) notLeader() Reply {
	return Reply{Status: NotLeader, Leader: layout.ChunkserverID(p.leader.Load())}
}

func (p *published) failed() Reply {
	e := p.failure.Load()
	if e == nil || errors.Is(*e, ErrStopped) || errors.Is(*e, ErrRemoved) {
		return Reply{Status: NotLeader} // nothing is wrong; others serve
	}
	return Reply{Status: Failed, Err: *e}
}

// Deliver takes a message that came from another chunkserver. Its content belongs to the node from now on.
func (n *Node) Deliver(from layout.ChunkserverID, m *Message) {
	inbox := &n.w.all.inbox
	if bytes := Payload(m.Raft.GetEntries()); bytes > 0 && inbox.Add(bytes) > inboxMax {
		inbox.Add(-bytes)
		return
	}
	n.w.post(event{n: n, kind: evMessage, msg: m.Raft, stamp: m.Stamp, quiet: m.Quiet, from: from})
}

// Unreachable tells that messages to the chunkserver were lost, so that a leader sends carefully until it answers.
func (n *Node) Unreachable(cs layout.ChunkserverID) {
	if n.leading.Load() && !n.Quiet() {
		n.w.post(event{n: n, kind: evUnreachable, from: cs})
	}
}

// Trust ends the doubt about the directory: a metaserver has taken it.
func (n *Node) Trust() { n.w.post(event{n: n, kind: evTrust}) }

// Attach lets the node take part.
func (n *Node) Attach() { n.w.post(event{n: n, kind: evAttach}) }

// Fail stops the node for good. A leader hands over before.
func (n *Node) Fail(err error) { n.w.post(event{n: n, kind: evFail, err: err}) }

// Detach stops the node, and returns when its worker is done with it.
func (n *Node) Detach(ctx context.Context, err error) error {
	return n.order(ctx, event{kind: evDetach, err: err})
}

// ChangeMembers proposes the change and does not wait until it is made. It returns ErrNotLeader, or the reason why the
// change does not fit.
func (n *Node) ChangeMembers(ctx context.Context, c *copyset.Change) error {
	return n.order(ctx, event{kind: evChange, change: c})
}

// TransferLeader begins to hand leadership to the peer. The leader serves no reads from then on.
func (n *Node) TransferLeader(ctx context.Context, to layout.PeerID) error {
	return n.order(ctx, event{kind: evTransfer, peer: to})
}

// Yield begins to hand leadership to the voter that has most of the log.
func (n *Node) Yield(ctx context.Context) error { return n.order(ctx, event{kind: evYield}) }

// order sends an event to the worker and waits for its answer.
func (n *Node) order(ctx context.Context, ev event) error {
	ev.n, ev.reply = n, make(chan error, 1)
	n.w.post(ev)
	return n.w.all.await(ctx, ev.reply)
}
