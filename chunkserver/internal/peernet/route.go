package peernet

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/raftnode"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Invariant: a MsgApp or MsgTimeoutNow is sent on the same stream as, and after, every entry of its copyset and term
// that the follower has not acknowledged, unless that stream has broken, the leader resends missed entries, or the
// follower has acknowledged nothing for forgetTicks. So a follower never gets a MsgApp before the entry that it extends, which it would reject, and a
// successor is not told to campaign before it has the leader's entries.
//
// A copyset therefore changes streams only when nothing is in flight. A message that belongs on the other class of
// stream is held until then, along with those behind it:
//
//	in flight                    next message   goes
//	nothing                      any            to a stream of its class
//	on a small stream            small          behind it
//	on a small stream            large          is held
//	on a large stream            large          behind it
//	a large message              small          behind it: it cannot commit earlier, and mixed writes stay pipelined
//	small ones on a large stream small          is held, or a busy copyset would never leave that stream
//
// Missed entries, which were committed before they were sent, have a stream of their own. A catch-up keeps it full, and the
// writes of other copysets would wait there. It counts as a large stream, and a copyset leaves it for its first new entry.
// One that has missed only a few small entries does not use it.
//
// Holding is only an optimization. A message may always follow its predecessors, and does so when the acknowledgement is
// overdue. The receiver takes no part.

const (
	// largeEntry and largeMessage are the sizes, in bytes, of one entry and of all entries that make a MsgApp large.
	largeEntry, largeMessage = 64 << 10, 256 << 10
	// dataStreams is the number of streams for entries to one chunkserver. The first smallStreams are for small messages,
	// and the last one is for missed entries.
	dataStreams, smallStreams, missedStream = 7, 2, dataStreams - 1
	// smallShare and largeShare are the numbers of copysets with entries in flight on a stream above which the next
	// stream of the class is used. Fewer streams make larger batches.
	smallShare, largeShare = 64, 4
	// holdTicks is the tick at which held messages follow their predecessors after all. Behind missed entries it is
	// missedHoldTicks, because their stream is always slow, and a busy copyset would never leave it.
	holdTicks, missedHoldTicks = 2, 30
	// forgetTicks is the number of ticks without an acknowledgement after which entries no longer count as in flight.
	forgetTicks = 100
)

// outlets are the data streams to one chunkserver, by number.
type outlets interface {
	// open reports whether a stream takes messages, and has it opened if not. Stream 0 always does.
	open(stream int) bool
	// put queues a message.
	put(stream int, m *multiraft.Message)
}

// router assigns the ordered messages for one chunkserver to streams. It is not safe for concurrent use.
type router struct {
	out    outlets
	routes map[layout.CopysetID]route // of the copysets with entries in flight
	load   [dataStreams]int           // routes on each stream
}

// route is the entries of a copyset that are in flight to one follower in one term.
type route struct {
	term, to uint64
	stream   int
	// sent is the last index on the stream, and next the last one including held. large is the last index of a large
	// message on the stream, or 0 once that is acknowledged.
	sent, next, large uint64
	held              []multiraft.Message
	// heldFor counts the ticks since held began, and silentFor those since the last acknowledgement.
	heldFor, silentFor int
}

func newRouter(out outlets) router { return router{out: out, routes: map[layout.CopysetID]route{}} }

// ordered reports whether a message must stay behind the entries of its copyset. That includes a MsgApp without
// entries, which names the last entry sent.
func ordered(m *multiraft.Message) bool {
	t := m.Raft.GetType()
	return t == raftpb.MsgApp || t == raftpb.MsgTimeoutNow && !m.Overtakes
}

func isLarge(m multiraft.Message) bool {
	size := 0
	for _, e := range m.Raft.GetEntries() {
		size += len(e.GetData())
		if len(e.GetData()) >= largeEntry {
			return true
		}
	}
	return size >= largeMessage
}

// isMissed reports whether a MsgApp has entries, and all of them are committed.
func isMissed(m *multiraft.Message) bool {
	return len(m.Raft.GetEntries()) > 0 && lastIndex(m) <= m.Raft.GetCommit()
}

// lastIndex returns the index of the last entry of a MsgApp, or of the one that it names if it has none.
func lastIndex(m *multiraft.Message) uint64 {
	return m.Raft.GetIndex() + uint64(len(m.Raft.GetEntries()))
}

// send queues or holds an ordered message.
func (r *router) send(m *multiraft.Message) {
	rt, ok := r.routes[m.Copyset]
	restarts := isMissed(m) && m.Raft.GetIndex() != rt.next // after a probe, so the follower has the entry that it extends
	if ok && (rt.term != m.Raft.GetTerm() || rt.to != m.Raft.GetTo() || !r.out.open(rt.stream) || restarts) {
		r.forget(m.Copyset) // what it holds is outdated, or follows entries that were lost
		ok = false
	}
	entries := len(m.Raft.GetEntries()) > 0
	if !entries && m.Raft.GetIndex() < m.Raft.GetCommit() { // missed entries will follow
		r.out.open(missedStream)
	}
	switch {
	case !ok && !entries:
		r.out.put(0, m)
		return
	case !ok:
		rt = route{term: m.Raft.GetTerm(), to: m.Raft.GetTo(), stream: r.streamFor([]multiraft.Message{*m})}
		r.load[rt.stream]++
		r.put(&rt, m)
	case r.holds(&rt, m):
		rt.held = append(rt.held, *m)
	default:
		r.release(&rt)
		r.put(&rt, m)
	}
	if entries {
		rt.next = lastIndex(m)
	}
	r.routes[m.Copyset] = rt
}

// holds reports whether a message waits until the entries in flight are acknowledged.
func (r *router) holds(rt *route, m *multiraft.Message) bool {
	switch {
	case m.Raft.GetType() != raftpb.MsgApp || m.Raft.GetIndex() != rt.next:
		return false // a leader that resigns or resends expects no acknowledgement
	case rt.stream == missedStream:
		return len(rt.held) > 0 || len(m.Raft.GetEntries()) > 0 && !isMissed(m)
	case rt.stream < smallStreams:
		return len(rt.held) > 0 || isLarge(*m) && r.out.open(smallStreams)
	}
	return !isLarge(*m) && (len(rt.held) > 0 || rt.large == 0 && len(m.Raft.GetEntries()) > 0)
}

// streamFor returns the stream for the next messages of a copyset that has nothing in flight.
func (r *router) streamFor(next []multiraft.Message) int {
	if first := &next[0]; isMissed(first) && raftnode.Payload(first.Raft.GetEntries()) >= largeEntry && r.out.open(missedStream) {
		return missedStream
	}
	return r.choose(slices.ContainsFunc(next, isLarge))
}

// choose returns the first stream of a class that has less than its share of copysets, or else the one with the fewest.
// It returns stream 0 until a stream of the class is open.
func (r *router) choose(large bool) int {
	first := 0
	end := smallStreams
	share := smallShare
	if large {
		first = smallStreams
		end = missedStream
		share = largeShare
	}
	best := 0
	for s := first; s < end && r.out.open(s); s++ {
		if r.load[s] < share {
			return s
		}
		if s == first || r.load[s] < r.load[best] {
			best = s
		}
	}
	return best
}

// put queues a message on the route's stream.
func (r *router) put(rt *route, m *multiraft.Message) {
	if len(m.Raft.GetEntries()) > 0 {
		rt.sent = lastIndex(m)
		if isLarge(*m) {
			rt.large = rt.sent
		}
	}
	r.out.put(rt.stream, m)
}

// release queues the held messages on the route's stream.
func (r *router) release(rt *route) {
	for i := range rt.held {
		r.put(rt, &rt.held[i])
	}
	rt.held = nil
	rt.heldFor = 0
}

// acknowledged takes a MsgAppResp that is not a rejection.
func (r *router) acknowledged(m *multiraft.Message) {
	rt, ok := r.routes[m.Copyset]
	if !ok || rt.term != m.Raft.GetTerm() || rt.to != m.Raft.GetFrom() {
		return
	}
	rt.silentFor = 0
	if m.Raft.GetIndex() >= rt.large {
		rt.large = 0
	}
	if m.Raft.GetIndex() >= rt.sent {
		if len(rt.held) == 0 {
			r.forget(m.Copyset)
			return
		}
		r.load[rt.stream]--
		rt.stream = r.streamFor(rt.held)
		r.load[rt.stream]++
		r.release(&rt)
	}
	r.routes[m.Copyset] = rt
}

// tick releases the messages that were held too long, and forgets the routes of followers that stay silent.
func (r *router) tick() {
	for id, rt := range r.routes {
		if len(rt.held) > 0 {
			rt.heldFor++
			if rt.heldFor >= holdTicks && rt.stream != missedStream || rt.heldFor >= missedHoldTicks {
				r.release(&rt)
			}
		}
		rt.silentFor++
		r.routes[id] = rt
		if rt.silentFor >= forgetTicks && len(rt.held) == 0 {
			r.forget(id)
		}
	}
}

func (r *router) forget(id layout.CopysetID) {
	r.load[r.routes[id].stream]--
	delete(r.routes, id)
}
