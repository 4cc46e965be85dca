package raftnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// One of two voters takes over with a forced entry in its next term; package takeover has the invariants.
//
//	log    ··· commit ··· last, term ≤ T │ takeover, term T+1 │ the peer's own election, term T+2 ···
//
// The other voter has no entry of T+1 or later, and never gets the vote that it needs for one. Every entry that it has
// committed is in this log. So to raft it is a follower that lags, and to gateways the takeover is an election.

// pairSilenceMax is how long the leader of two voters stays without hearing from the other. Raft then needs up to two
// election timeouts to depose it, and by that time the other may take over.
const pairSilenceMax = 5 * time.Second

// errNoSurvivor means that the membership that a peer has applied does not allow a takeover. It may still be replaying its log.
var errNoSurvivor = errors.New("raftnode: the peer is no voter, or the copyset has more than two")

// takingOver is a node's part in takeovers. Only the node's worker uses it.
type takingOver struct {
	// takeover is the highest number of a takeover in the data or the log.
	takeover uint64
	// aloneSince is the term of this peer's own takeover, unless a later entry in its log adds a voter. Otherwise it is 0.
	aloneSince uint64
	// leaseUntil is when any lease that this peer has helped another leader to get is over.
	leaseUntil time.Duration
}

// TakeOver makes this peer the only voter. It returns once raft has accepted the entry, or the reason why the peer cannot
// take over now. It does nothing if the peer has reached the takeover's number.
func (n *Node) TakeOver(ctx context.Context, c *copyset.Takeover) error {
	return n.orderChange(ctx, event{kind: evTakeOver, conf: c.Raft()})
}

// ConfirmMembers proposes a confirmation without waiting for it to take effect, unless the peer has applied it. It returns
// ErrNotLeader, or the reason why the confirmation is invalid.
func (n *Node) ConfirmMembers(ctx context.Context, c *copyset.Confirmation) error {
	return n.orderChange(ctx, event{kind: evConfirm, conf: c.Raft()})
}

// OtherHistory reports whether this peer is the only voter since a takeover, and has heard from a later leader.
func (p *published) OtherHistory() bool { return p.otherHistory.Load() }

// beginTakeover appends a takeover's entry.
func (w *worker) beginTakeover(n *Node, cc *raftpb.ConfChangeV2) error {
	w.drain(n) // so that n.end and n.takeover are those of raft's log
	late := copyset.TakeoverOf(cc).Number <= n.takeover
	switch {
	case late:
		return nil
	case n.image != nil:
		return errInstalling
	case !n.members.Voter(n.peer) || n.members.Joint() || len(n.members.Conf.GetVoters()) > 2:
		return errNoSurvivor
	}

	if n.state == raft.StateLeader && n.appliedTerm == n.term { // the leases of earlier leaders ended before it could commit
		n.leaseUntil = 0
	}
	n.eager, n.campaignIn = 0, 0
	if err := w.force(n, cc, n.term+1); err != nil {
		return err
	}
	n.Event("taking over: continuing without the other replica", nil)
	return nil
}

// confirm proposes a confirmation.
func (n *Node) confirm(cc *raftpb.ConfChangeV2) error {
	switch c := copyset.ConfirmationOf(cc); {
	case n.state != raft.StateLeader:
		return ErrNotLeader
	case !c.Fits(n.members):
		return fmt.Errorf("raftnode: invalid confirmation of configuration %d, which is now %d", c.Version, n.members.Version)
	case c.Token == n.members.Pair.Confirmed:
		return nil
	}
	return n.proposeChange(cc)
}

// resumeTakeovers takes the state from a membership that no entry of the log precedes.
func (n *Node) resumeTakeovers() {
	t := n.members.Pair
	n.takeover = max(n.takeover, t.Takeover)
	if !n.members.Voter(n.peer) {
		t.AloneSince = 0
	}
	n.setAlone(t.AloneSince)
}

// noteTakeover follows a configuration change of the given term at the end of the log.
func (n *Node) noteTakeover(cc *raftpb.ConfChangeV2, term uint64) {
	if slices.ContainsFunc(cc.GetChanges(), func(c *raftpb.ConfChangeSingle) bool { return c.GetType() == raftpb.ConfChangeAddNode }) {
		n.setAlone(0)
	}
	c := copyset.TakeoverOf(cc)
	if c == nil {
		return
	}
	n.takeover = max(n.takeover, c.Number)
	if c.Peer == n.peer {
		n.setAlone(term)
	}
}

func (n *Node) setAlone(since uint64) {
	n.aloneSince = since
	n.otherHistory.Store(false)
}

// campaignAlone elects the only voter as soon as it has applied its log, and no other leader can have a lease. Raft's own
// timeout is safe too, because it starts with the takeover's entry.
func (w *worker) campaignAlone(n *Node) {
	if n.aloneSince == 0 || n.state != raft.StateFollower || n.RaftApplied() < n.commit || n.awaitsMetaserver() {
		return
	}
	if w.now < n.leaseUntil {
		return
	}
	if status := n.raw.BasicStatus(); status.RaftState == raft.StateFollower && status.Lead == raft.None {
		_ = n.raw.Campaign() // retried in the next round
	}
}

// outlastsSilence reports whether the leader of two voters withholds a tick, so that raft does not depose it. No other peer
// can be elected without its vote, and an election would only add round trips on a bad link. Its lease expires as always.
func (n *Node) outlastsSilence() bool {
	m := n.members
	voters := m.Conf.GetVoters()
	if n.state != raft.StateLeader || !m.Pair.Active || len(voters) != 2 || m.Joint() || n.transferTicks > 0 {
		return false
	}

	other := layout.PeerID(voters[0])
	if other == n.peer {
		other = layout.PeerID(voters[1])
	}
	heard := max(time.Duration(n.answers.Of(other)), n.elected, n.woke)
	return !n.answers.Within(other, AnsweredTicks*n.w.all.cfg.Tick, n.w.now) && n.w.now-heard < pairSilenceMax
}

// fromOtherHistory reports whether a message comes from a leader that was elected without this peer, although it is the only
// voter. Following that leader would destroy writes that only this replica has.
func (n *Node) fromOtherHistory(m *raftpb.Message) bool {
	t := m.GetType()
	if n.aloneSince == 0 || m.GetTerm() < n.aloneSince || t != raftpb.MsgApp && t != raftpb.MsgHeartbeat && t != raftpb.MsgSnap {
		return false
	}
	if !n.otherHistory.Swap(true) {
		n.Event("another replica has continued alone too", fmt.Errorf("peer %d leads in term %d", m.GetFrom(), m.GetTerm()))
		n.notify()
	}
	return true
}

// awaitsMetaserver reports whether only a metaserver can tell that the peer's directory is current. The other replica cannot:
// it may have missed a takeover that a stale directory lacks too.
func (n *Node) awaitsMetaserver() bool { return n.dirCheck != nil && n.members.Pair.Active }

// notify calls Config.Takeovers if the copyset has two replicas.
func (n *Node) notify() {
	if f := n.w.all.cfg.Takeovers; f != nil && n.members.Pair.Active {
		f()
	}
}
