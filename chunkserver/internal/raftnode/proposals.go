package raftnode

import (
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sideload"
	"github.com/ashlar-storage/ashlar/internal/base/payload"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Waiter receives a reply exactly once. Done runs on a goroutine shared with other groups and must not block.
type Waiter interface{ Done(Reply) }

// Proposal is an admitted proposal.
type Proposal struct {
	// ID is unique among the expected proposals.
	ID uint64
	// Data is the entry's data, until raft has it. buffer holds the data of a large write, and is nil otherwise.
	Data   []byte
	buffer *payload.Buffer
	size   int64
	w      Waiter
	// volume is that of a write, whose reply may wait for a pace. It is 0 for other commands.
	volume layout.VolumeID
}

// proposalLimits bound the waiting proposals: Count and Bytes those of one group, TotalBytes those of all groups.
type proposalLimits struct{ Count, Bytes, TotalBytes int64 }

// proposalBytes counts the bytes of all groups' proposals.
type proposalBytes struct{ bytes atomic.Int64 }

// Bytes returns the size of the pending proposals.
func (t *proposalBytes) Bytes() int64 { return t.bytes.Load() }

// proposals tracks a node's proposals until their outcome is known. It is safe for concurrent use.
//
//	Admit ──► Expect ──► Take (applied here) ──┐
//	  │          └─────► Abandon (term lost) ──┴─► Finish: the waiter is notified, once
//	  └─ over a limit, or rejected before it was proposed ─► Finish
//
// Pending proposals are limited in number and bytes per group, and in bytes across all groups.
type proposals struct {
	limits       proposalLimits
	total        *proposalBytes
	count, bytes atomic.Int64
	mu           struct {
		sync.Mutex
		m      map[uint64]*Proposal
		closed bool
	}
}

// newProposals returns an empty set.
func newProposals(limits proposalLimits, total *proposalBytes) *proposals {
	s := &proposals{limits: limits, total: total}
	s.mu.m = map[uint64]*Proposal{}
	return s
}

// Admit accounts for a proposal of the given size. ok is false if that exceeds a limit. The caller must finish the
// proposal either way.
func (s *proposals) Admit(id uint64, size int64, w Waiter) (p *Proposal, ok bool) {
	count := s.count.Add(1)
	bytes := s.bytes.Add(size)
	total := s.total.bytes.Add(size)
	return &Proposal{ID: id, size: size, w: w}, count <= s.limits.Count && bytes <= s.limits.Bytes && total <= s.limits.TotalBytes
}

// Finish gives the reply to the waiter.
func (s *proposals) Finish(p *Proposal, r Reply) {
	s.count.Add(-1)
	s.bytes.Add(-p.size)
	s.total.bytes.Add(-p.size)
	p.w.Done(r)
}

// Expect registers a proposal, to be taken or abandoned later. It returns false after a permanent Abandon.
func (s *proposals) Expect(p *Proposal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return false
	}
	s.mu.m[p.ID] = p
	return true
}

// Take removes and returns a proposal, or nil if it was already taken or abandoned.
func (s *proposals) Take(id uint64) *Proposal {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.mu.m[id]
	delete(s.mu.m, id)
	return p
}

// Abandon finishes all expected proposals with r. If forGood is set, Expect accepts no more. NotLeader is changed to
// NotReady, because the proposals may still commit elsewhere.
func (s *proposals) Abandon(r Reply, forGood bool) {
	if r.Status == NotLeader {
		r = Reply{Status: NotReady}
	}
	s.mu.Lock()
	m := s.mu.m
	s.mu.m = map[uint64]*Proposal{}
	s.mu.closed = s.mu.closed || forGood
	s.mu.Unlock()
	for _, p := range m {
		s.Finish(p, r)
	}
}

// Waiting returns the number and size of the admitted, unfinished proposals.
func (s *proposals) Waiting() (count, bytes int64) { return s.count.Load(), s.bytes.Load() }

// CanPropose reports whether this peer is the leader and can propose commands. If not, r is the reply to give.
func (n *Node) CanPropose() (r Reply, ok bool) {
	switch {
	case n.failure.Load() != nil:
		return n.failed(), false
	case !n.leading.Load():
		return n.notLeader(), false
	}
	return Reply{}, true
}

// Admit reserves capacity for a command of the given size. If a limit is reached, it replies Busy and returns nil.
func (n *Node) Admit(bytes int, w Waiter) *Proposal {
	p, ok := n.proposals.Admit(n.w.all.nextProposal.Add(1), int64(bytes), w)
	if !ok {
		n.proposals.Finish(p, Reply{Status: Busy})
		return nil
	}
	return p
}

// Propose proposes an admitted command, which it encodes before it returns.
func (n *Node) Propose(p *Proposal, c *copyset.Command) {
	c.Proposer = n.peer
	c.Proposal = p.ID
	if c.Op.CarriesBlocks() {
		p.volume = c.Chunk.Volume
	}
	p.Data, p.buffer = sideload.Encode(c)
	n.w.post(event{n: n, kind: evPropose, prop: p})
}

// Waiting returns the number and size of the pending proposals.
func (n *Node) Waiting() (count, bytes int64) { return n.proposals.Waiting() }

// propose steps the proposals of the round, in order. Consecutive small ones share a message.
func (w *worker) propose(n *Node) {
	expected := n.props[:0]
	for _, p := range n.props {
		if n.transferTicks > 0 || !n.proposals.Expect(p) {
			n.proposals.Finish(p, Reply{Status: Busy}) // another peer is about to take over
			continue
		}
		expected = append(expected, p)
	}
	defer clear(n.props)
	n.props = n.props[:0] // they are expected now, so a stop abandons them
	for len(expected) > 0 {
		small := 0
		for small < len(expected) && expected[small].buffer == nil {
			small++
		}
		if small == 0 {
			w.proposeLarge(n, expected[0])
		} else {
			w.proposeSmall(n, expected[:small])
		}
		expected = expected[max(small, 1):]
	}
}

// proposeSmall steps proposals whose data raft copies.
func (w *worker) proposeSmall(n *Node, props []*Proposal) {
	w.stepProposals(n, props, func(p *Proposal) []byte { return p.Data })
	for _, p := range props {
		sideload.Free(p.Data)
		p.Data = nil
	}
}

// stepProposals gives raft the data of expected proposals, which it copies. If raft refuses them, it finishes the
// proposals and returns false.
func (w *worker) stepProposals(n *Node, props []*Proposal, data func(*Proposal) []byte) bool {
	for len(w.entries) < len(props) {
		w.entries = append(w.entries, &raftpb.Entry{})
	}
	m := w.proposal
	m.Entries = w.entries[:len(props)]
	*m.From = uint64(n.peer)
	for i, p := range props {
		m.Entries[i].Data = data(p)
	}
	err := n.raw.Step(m)
	for _, e := range m.Entries {
		e.Data = nil
	}
	if err == nil {
		return true
	}
	for _, p := range props {
		if n.proposals.Take(p.ID) != nil {
			n.proposals.Finish(p, n.notLeader())
		}
	}
	return false
}
