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
	"github.com/ashlar-storage/ashlar/chunkserver/internal/lease"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftsnap"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
)

type progress = tracker.Progress

const (
	// reportTicks is the interval at which a node's report is refreshed.
	reportTicks = 5
	// eagerTicks is how long the founding peer chosen as first leader keeps campaigning, on every second tick.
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
	created   time.Duration // on the workers' clock
	reads     readQuorum
	replies   delayedReplies
	waits     waits

	published
	owned
}

// published is the node state that its worker publishes to other goroutines.
type published struct {
	lease       atomic.Int64  // end of the read lease on the workers' clock, 0: none
	leading     atomic.Bool   // this peer is the raft leader
	period      atomic.Uint64 // counts quiesces and wake-ups; odd while quiesced
	used        atomic.Bool   // there was a read since the last tick
	readRefused atomic.Bool   // a read has found this leader without a lease in its term
	leader      atomic.Uint64 // chunkserver of the leader, 0: not known
	raftApplied atomic.Uint64 // see RaftApplied
	heard       atomic.Int64  // when it last heard from a leader or was one, on the workers' clock, 0: never
	commitTime  atomic.Int64  // see CommitTime
	report      atomic.Pointer[Report]
	failure     atomic.Pointer[error]
	appending   atomic.Int32 // appends pending in the log writer

	syncedCommit atomic.Uint64 // see SyncedCommit
	neededAfter  atomic.Uint64 // see NeededAfter
	followedTerm atomic.Uint64 // see publishFollowedTerm

	lastChange     atomic.Uint64 // see LastChange
	changesOrdered atomic.Int32  // the events of orderChange that the worker has yet to handle
	otherHistory   atomic.Bool   // see OtherHistory
}

// owned is the node state that only its worker uses.
type owned struct {
	raw     *raft.RawNode
	members *copyset.Members
	// As of the last Ready.
	state        raft.StateType
	lead         layout.PeerID
	term, commit uint64
	// hard is the state that the log has, or gets with the next entries. It is replaced, never modified.
	hard *raftpb.HardState
	// end is the last entry that raft has handed to the log writer. Its Term is not used.
	end position

	dirty, dead, applying bool // applying: raft collects the entries to apply
	props                 []*Proposal
	ticks                 int
	eager                 int    // remaining ticks of eagerTicks
	appliedTerm           uint64 // the term of the last applied entry
	quarantine            time.Duration
	dirCheck              *dirCheck                              // nil once the directory is known to be current
	seen                  map[layout.PeerID]layout.ChunkserverID // the chunkservers of peers that are not members yet

	accepted lease.Acks       // leader: see inTouch
	commits  lateCommits      // leader
	retries  raftsnap.Retries // leader
	timed    timedEntry       // leader
	lags     []memberLag      // leader
	elected  time.Duration    // leader: when its term began
	ballot   ballot           // without a leader

	neededFrom uint64 // leader: Message.NeededFrom
	delayed    delayedAppends

	catchUps
	buffers
	largeProposals
	readLease
	leaderTransfer
	quiescence
	installation
	salvaging
	takingOver
}

// Restarted records, before Start, that the peer may have made promises that it no longer knows. If doubtful is set,
// its directory may be a stale copy until ConfirmDir is called.
func (n *Node) Restarted(doubtful bool) {
	a := n.w.all
	n.quarantine = a.now() + a.cfg.electionTimeout()
	n.leaseUntil = n.quarantine
	if doubtful {
		n.dirCheck = newDirCheck(uint64(a.liveness.Own()))
	}
}

// Campaign makes a founding peer campaign immediately and keep trying for a while. It must be called before Start.
func (n *Node) Campaign() { n.eager = eagerTicks }

// Start creates the raft.RawNode. log and hard must be as Resume left them. index and term identify the replica's last
// applied entry, and members is its membership.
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
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	n.neededAfter.Store(first - 1)
	n.log, n.members = log, members
	n.raw, n.appliedTerm = raw, term
	n.raftApplied.Store(index)
	n.term, n.commit = hard.GetTerm(), hard.GetCommit()
	n.hard = hard
	n.syncedCommit.Store(hard.GetCommit())
	return nil
}

// Break fails a node that has not been started. The node reports err from then on.
func (n *Node) Break(err error) {
	n.dead = true
	n.failure.Store(&err)
	n.proposals.Abandon(n.failed(), true)
	n.Event("copyset stopped", err)
}

// End fails all pending proposals after the workers have been closed.
func (n *Node) End() {
	n.failure.CompareAndSwap(nil, new(ErrStopped))
	n.endLease()
	n.releaseAllReplies()
	n.proposals.Abandon(n.notLeader(), true)
}

// Event logs a state change of the copyset.
func (n *Node) Event(what string, err error) {
	fields := append(make([]zap.Field, 0, 3), zap.Uint64("copyset", uint64(n.id)), zap.Uint64("peer", uint64(n.peer)))
	if err != nil {
		n.w.all.log.Warn(what, append(fields, zap.Error(err))...)
		return
	}
	n.w.all.log.Info(what, fields...)
}

// Leading reports whether this peer believes that it is the leader. Only a confirmed read and a proposal's outcome
// are guarantees.
func (p *published) Leading() bool { return p.leading.Load() }

// Err returns the reason why the node stopped, or nil.
func (p *published) Err() error {
	if e := p.failure.Load(); e != nil {
		return *e
	}
	return nil
}

// RaftApplied returns the last applied index that raft knows of. Raft may still read the entries after it.
func (p *published) RaftApplied() uint64 { return p.raftApplied.Load() }

// SyncedCommit returns a commit index that a power cut cannot take from the log.
func (p *published) SyncedCommit() uint64 { return p.syncedCommit.Load() }

func (p *published) notLeader() Reply {
	return Reply{Status: NotLeader, Leader: layout.ChunkserverID(p.leader.Load())}
}

func (p *published) failed() Reply {
	e := p.failure.Load()
	if e == nil || errors.Is(*e, ErrStopped) || errors.Is(*e, ErrRemoved) {
		return Reply{Status: NotLeader} // not a failure; other peers serve
	}
	return Reply{Status: Failed, Err: *e}
}

// Deliver passes the node a message from another chunkserver. The node takes ownership of its content. It may append
// to responses, which the caller must send back.
func (n *Node) Deliver(from layout.ChunkserverID, m *Message, responses *[]Message) {
	handled := n.deliverConfirmation(m.Raft, responses)
	if handled {
		return
	}

	inbox := &n.w.all.inbox
	if bytes := Payload(m.Raft.GetEntries()); bytes > 0 && inbox.Add(bytes) > inboxMax {
		inbox.Add(-bytes)
		return
	}
	n.w.post(event{n: n, kind: evMessage, msg: m.Raft, buffer: m.Buffer, stamp: m.Stamp, quiet: m.Quiet, from: from, neededFrom: m.NeededFrom})
}

// Unreachable reports that messages to a chunkserver were lost, so that a leader only probes it until it responds.
func (n *Node) Unreachable(cs layout.ChunkserverID) {
	if n.leading.Load() && !n.Quiet() {
		n.w.post(event{n: n, kind: evUnreachable, from: cs})
	}
}

// ConfirmDir reports that a metaserver has confirmed the directory as current.
func (n *Node) ConfirmDir() { n.w.post(event{n: n, kind: evConfirmDir}) }

// Attach makes the node take part in raft.
func (n *Node) Attach() { n.w.post(event{n: n, kind: evAttach}) }

// Fail stops the node permanently. A leader first transfers its leadership.
func (n *Node) Fail(err error) { n.w.post(event{n: n, kind: evFail, err: err}) }

// Detach stops the node, and returns when its worker is done with it.
func (n *Node) Detach(ctx context.Context, err error) error {
	return n.order(ctx, event{kind: evDetach, err: err})
}

// ChangeMembers proposes a membership change without waiting for it to take effect. It returns ErrNotLeader, or the
// reason why the change is invalid.
func (n *Node) ChangeMembers(ctx context.Context, c *copyset.Change) error {
	return n.orderChange(ctx, event{kind: evChange, change: c})
}

// TransferLeader starts a leadership transfer to the given peer. The leader serves no reads from then on.
func (n *Node) TransferLeader(ctx context.Context, to layout.PeerID) error {
	return n.order(ctx, event{kind: evTransfer, peer: to})
}

// Yield starts a leadership transfer to the voter with the longest log.
func (n *Node) Yield(ctx context.Context) error { return n.order(ctx, event{kind: evYield}) }

// order sends an event to the worker and waits for the reply.
func (n *Node) order(ctx context.Context, ev event) error {
	ev.n = n
	ev.reply = make(chan error, 1)
	n.w.post(ev)
	return n.w.all.await(ctx, ev.reply)
}
