package raftnode

import (
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A hypervisor can pause a machine together with its clocks, so that an expired lease still looks valid. Unless
// Config.TrustClock is set, a quorum therefore confirms each read:
//
//	leader of term T   read arrives ─► query number q ──┐      ┌──► a quorum has responded to q or later ─► response
//	                        └─► reads its data meanwhile │      │
//	other voters                                         └► "my term is T"
//
// Invariant: a read is confirmed only if a quorum of the voters was still in the leader's term after the read arrived.
//
// A later leader needs the votes of a quorum, or a takeover by the only other voter. So one of those that have responded
// would have left the term, and no later leader existed when the read arrived. This leader had applied an entry of its
// term by then, and acknowledges a write only after it has applied it. Whatever it reads from then on contains every
// write that was acknowledged before the read arrived. A counter shows that a query is later than a read, so the
// argument needs no clock.
//
// A query is that of dircheck.go with a term added, so the previous release responds to it too. Neither
// the query nor its response waits for a worker, a disk or entries.

// queryNumbers numbers the queries of a process. They begin at a random number, because a late response may be meant
// for an earlier process.
type queryNumbers struct {
	origin uint64
	last   atomic.Uint64
}

// issued reports whether this process has sent a query with the number.
func (q *queryNumbers) issued(number uint64) bool {
	return q.origin < number && number <= q.last.Load()
}

// readQuorum holds the reads of a leader that wait for their confirmation.
type readQuorum struct {
	mu sync.Mutex
	// term is that of the leader's lease, or 0 without one.
	term    uint64
	members *copyset.Members
	// waiting is in the order of arrival.
	waiting []waitingRead
	// asked is the number of the last query, and responded that of each voter's newest response in the term.
	asked     uint64
	responded map[layout.PeerID]uint64
}

// waitingRead is confirmed by the queries with a number above after.
type waitingRead struct {
	after  uint64
	waiter Waiter
}

// ReadBatch collects reads that arrive together. Each of their copysets then needs one query, and each chunkserver gets
// its queries at once. The zero value is empty. It is not safe for concurrent use, and serves one chunkserver.
type ReadBatch struct {
	nodes []*Node
	out   outbox
}

// ConfirmRead adds a read that has arrived to a batch, which the caller must send. w gets one reply, possibly before
// ConfirmRead returns, and must not block. Done permits a response from whatever the caller reads after this call.
func (n *Node) ConfirmRead(b *ReadBatch, w Waiter) {
	a := n.w.all
	if a.cfg.TrustClock {
		w.Done(Reply{Status: Done})
		return
	}

	q := &n.reads
	q.mu.Lock()
	leased := q.term != 0
	if leased {
		q.waiting = append(q.waiting, waitingRead{after: a.queries.last.Load(), waiter: w})
	}
	q.mu.Unlock()

	if !leased {
		w.Done(n.NoLease())
		return
	}
	b.nodes = append(b.nodes, n)
}

// Send sends the queries for the batch's reads, and empties it.
func (b *ReadBatch) Send() {
	if len(b.nodes) == 0 {
		return
	}
	for _, n := range b.nodes {
		n.queryTerm(&b.out, false)
	}
	b.out.send(b.nodes[0].w.all.net)
	clear(b.nodes)
	b.nodes = b.nodes[:0]
}

// queryTerm queries the other voters if a read has arrived since the last query. With again, it does so for any read
// that waits, because messages may be lost.
func (n *Node) queryTerm(out *outbox, again bool) {
	q := &n.reads
	q.mu.Lock()
	due := len(q.waiting) > 0 && (again || q.waiting[len(q.waiting)-1].after >= q.asked)
	if !due {
		q.mu.Unlock()
		return
	}
	q.asked = n.w.all.queries.last.Add(1)
	number, term, members := q.asked, q.term, q.members
	n.confirmReadsAndUnlock() // a sole voter is a quorum by itself

	// All voters are asked, so that a slow one delays no read.
	ask := func(id uint64) {
		if p := layout.PeerID(id); p != n.peer {
			out.add(members.Chunkservers[p], n.termMessage(raftpb.MsgReadIndex, p, term, number))
		}
	}
	voters := members.Conf.GetVoters()
	for _, id := range voters {
		ask(id)
	}
	for _, id := range members.Conf.GetVotersOutgoing() {
		if !slices.Contains(voters, id) {
			ask(id)
		}
	}
}

// termMessage returns a query or its response, in one allocation.
func (n *Node) termMessage(kind raftpb.MessageType, to layout.PeerID, term, number uint64) Message {
	v := &struct {
		raft                   raftpb.Message
		kind                   raftpb.MessageType
		from, to, term, number uint64
	}{kind: kind, from: uint64(n.peer), to: uint64(to), term: term, number: number}
	v.raft = raftpb.Message{Type: &v.kind, From: &v.from, To: &v.to, Term: &v.term, Commit: &v.number}
	return Message{Copyset: n.id, Raft: &v.raft, Urgent: true}
}

// deliverConfirmation handles a query or its response on the caller's goroutine, and appends to responses. It returns
// false for any other message.
func (n *Node) deliverConfirmation(m *raftpb.Message, responses *[]Message) bool {
	from, term, number := layout.PeerID(m.GetFrom()), m.GetTerm(), m.GetCommit()
	isQuery := m.GetType() == raftpb.MsgReadIndex && term != 0
	isResponse := m.GetType() == raftpb.MsgReadIndexResp && n.w.all.queries.issued(number)

	switch {
	case m.GetTo() != uint64(n.peer):
		return false
	case isQuery && n.followedTerm.Load() == term:
		*responses = append(*responses, n.termMessage(raftpb.MsgReadIndexResp, from, term, number))
	case isResponse:
		n.noteResponse(from, term, number)
	}
	return isQuery || isResponse
}

// publishFollowedTerm must be called before any message of a new term leaves. A peer confirms a term only while it
// follows that term's leader, because a stale directory has to pass its check for that.
func (n *Node) publishFollowedTerm() {
	term := uint64(0)
	if n.lead != 0 && !n.dead {
		term = n.term
	}
	n.followedTerm.Store(term)
}

// noteResponse records that a voter was in a term when it got a query.
func (n *Node) noteResponse(from layout.PeerID, term, number uint64) {
	q := &n.reads
	q.mu.Lock()
	if q.term == 0 || term != q.term || !q.members.Voter(from) {
		q.mu.Unlock()
		return
	}
	q.responded[from] = max(q.responded[from], number)
	n.confirmReadsAndUnlock()
}

// confirmReadsAndUnlock replies to the reads that a quorum has confirmed. The caller holds reads.mu, which is released
// before the replies.
func (n *Node) confirmReadsAndUnlock() {
	q := &n.reads
	reached := q.members.Quorum(func(p layout.PeerID) uint64 {
		if p == n.peer {
			return q.asked
		}
		return q.responded[p]
	})

	confirmed := make([]Waiter, 0, 16) // usually stays on the stack
	for _, r := range q.waiting {
		if r.after >= reached {
			break
		}
		confirmed = append(confirmed, r.waiter)
	}
	q.waiting = slices.Delete(q.waiting, 0, len(confirmed))
	q.mu.Unlock()

	for _, w := range confirmed {
		w.Done(Reply{Status: Done})
	}
}

// accept lets reads wait for a quorum of members. The leader has applied an entry of its term.
func (q *readQuorum) accept(term uint64, members *copyset.Members) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.term != term {
		q.responded = map[layout.PeerID]uint64{}
	}
	q.term, q.members = term, members
}

// refuse fails the waiting reads, and those that arrive until the next call of accept.
func (q *readQuorum) refuse() {
	q.mu.Lock()
	refused := q.waiting
	q.term, q.waiting = 0, nil
	q.mu.Unlock()

	for _, r := range refused {
		r.waiter.Done(Reply{Status: NotReady})
	}
}
