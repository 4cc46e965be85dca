package peernet

import (
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

var (
	smallData = make([]byte, 4<<10)
	largeData = make([]byte, largeEntry)
)

// app returns a MsgApp of term 1 that extends the entry with index prev.
func app(id layout.CopysetID, prev uint64, data ...[]byte) multiraft.Message {
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(1)), Index: &prev}
	for i, d := range data {
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(prev + 1 + uint64(i)), Data: d})
	}
	return multiraft.Message{Copyset: id, Raft: m}
}

func ack(id layout.CopysetID, index uint64) multiraft.Message {
	m := &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(1)), Index: &index}
	return multiraft.Message{Copyset: id, Raft: m}
}

func timeoutNow(id layout.CopysetID) multiraft.Message {
	m := app(id, 0)
	m.Raft.Type = raftpb.MsgTimeoutNow.Enum()
	return m
}

// queues are streams that deliver nothing by themselves.
type queues struct {
	queue [dataStreams][]multiraft.Message
	down  [dataStreams]bool
	log   []string // "stream:last index" of each message
}

func (q *queues) open(s int) bool { return !q.down[s] }

func (q *queues) put(s int, m *multiraft.Message) {
	q.queue[s] = append(q.queue[s], *m)
	q.log = append(q.log, fmt.Sprintf("%d:%d", s, lastIndex(m)))
}

func TestRoutes(t *testing.T) {
	type step = any // a message, "tick", or the number of a stream that breaks
	S, L := smallData, largeData
	nextTerm := app(1, 2, L)
	replaced := app(1, 2, L)
	stale := ack(1, 1)
	nextTerm.Raft.Term = new(uint64(2))
	replaced.Raft.To = new(uint64(3))
	stale.Raft.Term = new(uint64(0))
	missed := func(id layout.CopysetID, prev uint64, data []byte) multiraft.Message {
		m := app(id, prev, data)
		m.Raft.Commit = new(prev + 1)
		return m
	}
	for name, c := range map[string]struct {
		steps []step
		want  string
	}{
		"small passes large of another copyset": {[]step{app(1, 0, L), app(2, 6, S)}, "[2:1 0:7]"},
		"small follows large":                   {[]step{app(1, 0, L), app(1, 1, S), app(1, 2, L)}, "[2:1 2:2 2:3]"},
		"empty follows large":                   {[]step{app(1, 0, L), app(1, 1), ack(1, 1), app(1, 1)}, "[2:1 2:1 0:1]"},
		"many small entries are large":          {[]step{app(1, 0, slices.Repeat([][]byte{S}, 64)...)}, "[2:64]"},
		"large is held":                         {[]step{app(1, 0, S), app(1, 1, L), app(1, 2, S), stale, "tick"}, "[0:1]"},
		"large moves":                           {[]step{app(1, 0, S), app(1, 1, L), app(1, 2, S), ack(1, 1)}, "[0:1 2:2 2:3]"},
		"small returns":                         {[]step{app(1, 0, L), app(1, 1, S), ack(1, 1), app(1, 2, S), ack(1, 2)}, "[2:1 2:2 0:3]"},
		"large ends the return":                 {[]step{app(1, 0, L), app(1, 1, S), ack(1, 1), app(1, 2, S), app(1, 3, L)}, "[2:1 2:2 2:3 2:4]"},
		"overdue":                               {[]step{app(1, 0, S), app(1, 1, L), "tick", "tick"}, "[0:1 0:2]"},
		"resign":                                {[]step{app(1, 0, S), app(1, 1, L), timeoutNow(1)}, "[0:1 0:2 0:0]"},
		"resign behind large":                   {[]step{app(1, 0, L), timeoutNow(1)}, "[2:1 2:0]"},
		"resend":                                {[]step{app(1, 5, S), app(1, 2, L), ack(1, 3), app(1, 3, L)}, "[0:6 0:3 2:4]"},
		"next term":                             {[]step{app(1, 0, S), app(1, 1, L), nextTerm}, "[0:1 2:3]"},
		"replaced follower":                     {[]step{app(1, 0, S), app(1, 1, L), replaced}, "[0:1 2:3]"},
		"no large stream":                       {[]step{2, app(1, 0, S), app(1, 1, L), app(2, 6, L)}, "[0:1 0:2 0:7]"},
		"broken stream":                         {[]step{app(1, 0, L), 2, app(1, 0, L)}, "[2:1 0:1]"},
		"missed entries go apart":               {[]step{missed(1, 0, L), missed(1, 1, S), missed(2, 6, S), app(3, 8, L)}, "[6:1 6:2 0:7 2:9]"},
		"caught up":                             {[]step{missed(1, 0, L), app(1, 1, L), "tick", "tick", ack(1, 1)}, "[6:1 2:2]"},
		"missed after a loss":                   {[]step{app(1, 5, S), missed(1, 2, L)}, "[0:6 6:3]"},
		"no stream for missed entries":          {[]step{missedStream, missed(1, 0, L)}, "[2:1]"},
		"next stream":                           {[]step{app(1, 0, L), app(2, 0, L), app(3, 0, L), app(4, 0, L), app(5, 0, L)}, "[2:1 2:1 2:1 2:1 3:1]"},
	} {
		q := &queues{}
		r := newRouter(q)
		for _, s := range c.steps {
			switch s := s.(type) {
			case string:
				r.tick()
			case int:
				q.down[s] = true
			case multiraft.Message:
				if ordered(&s) {
					r.send(&s)
				} else {
					r.acknowledged(&s)
				}
			}
		}
		if got := fmt.Sprint(q.log); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		for range forgetTicks {
			r.tick()
		}
		if len(r.routes) > 0 || r.load != [dataStreams]int{} {
			t.Errorf("%s: %d routes are left, and the load %v", name, len(r.routes), r.load)
		}
	}
}

// voter is a raft node with its log.
type voter struct {
	*raft.RawNode
	log *raft.MemoryStorage
}

func newVoter(t *testing.T, id uint64) voter {
	t.Helper()
	st := raft.NewMemoryStorage()
	meta := &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2}}}
	if err := st.ApplySnapshot(&raftpb.Snapshot{Metadata: meta}); err != nil {
		t.Fatal(err)
	}
	n, err := raft.NewRawNode(&raft.Config{
		ID: id, ElectionTick: 1 << 20, HeartbeatTick: 1, Storage: st, MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 8,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	if err != nil {
		t.Fatal(err)
	}
	return voter{n, st}
}

// ready stores the node's entries and returns its messages.
func (v voter) ready(id layout.CopysetID) (out []multiraft.Message) {
	for v.HasReady() {
		rd := v.Ready()
		_ = v.log.Append(rd.Entries)
		for _, m := range rd.Messages {
			out = append(out, multiraft.Message{Copyset: id, Raft: m})
		}
		v.Advance(rd)
	}
	return out
}

// pair is two chunkservers. The first leads all copysets, and each stream delivers when the test says so.
type pair struct {
	queues
	router             router
	control, responses []multiraft.Message
	leaders, followers []voter
	rejections         int
}

func (p *pair) lead(id layout.CopysetID) {
	for _, m := range p.leaders[id].ready(id) {
		if ordered(&m) {
			p.router.send(&m)
		} else {
			p.control = append(p.control, m)
		}
	}
}

// deliver delivers the first message of a data stream, the control stream or the responses, if there is one.
func (p *pair) deliver(s int) bool {
	q := &p.responses
	if s < dataStreams {
		q = &p.queue[s]
	} else if s == dataStreams {
		q = &p.control
	}
	if len(*q) == 0 {
		return false
	}
	m := (*q)[0]
	*q = (*q)[1:]
	if q != &p.responses {
		_ = p.followers[m.Copyset].Step(m.Raft)
		p.responses = append(p.responses, p.followers[m.Copyset].ready(m.Copyset)...)
		return true
	}
	if m.Raft.GetReject() {
		p.rejections++
	} else if m.Raft.GetType() == raftpb.MsgAppResp {
		p.router.acknowledged(&m)
	}
	_ = p.leaders[m.Copyset].Step(m.Raft)
	p.lead(m.Copyset)
	return true
}

func (p *pair) deliverAll() {
	for more := true; more; {
		more = false
		for s := range dataStreams + 2 {
			more = p.deliver(s) || more
		}
	}
}

// TestNoRejections: however the streams overtake each other, raft rejects nothing, and nothing stays held.
func TestNoRejections(t *testing.T) {
	const copysets = 12
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		p := &pair{}
		p.router = newRouter(&p.queues)
		for id := range layout.CopysetID(copysets) {
			p.leaders, p.followers = append(p.leaders, newVoter(t, 1)), append(p.followers, newVoter(t, 2))
			_ = p.leaders[id].Campaign()
			p.lead(id)
		}
		p.deliverAll()
		for range 2000 {
			switch id, dice := layout.CopysetID(rng.IntN(copysets)), rng.IntN(200); {
			case dice == 0:
				p.router.tick()
			case dice < 10:
				p.leaders[id].Tick()
				p.lead(id)
			case dice < 50:
				if err := p.leaders[id].Propose([][]byte{largeData, smallData, smallData}[rng.IntN(3)]); err != nil {
					t.Fatal(err)
				}
				p.lead(id)
			default:
				for s, n := rng.IntN(dataStreams+2), rng.IntN(8); n > 0 && p.deliver(s); n-- {
				}
			}
		}
		p.deliverAll()
		for id, l := range p.leaders {
			if last, _ := l.log.LastIndex(); l.Status().Progress[2].Match != last {
				t.Errorf("seed %d: copyset %d has %d of %d entries", seed, id, l.Status().Progress[2].Match, last)
			}
		}
		if p.rejections > 0 || len(p.router.routes) > 0 {
			t.Errorf("seed %d: %d rejections, %d routes are left", seed, p.rejections, len(p.router.routes))
		}
	}
}

// gated is a host whose receiver stands still at large messages, as it does while a payload trickles in.
type gated struct {
	sink
	gate chan struct{}
}

func (g *gated) Deliver(from layout.ChunkserverID, msgs []multiraft.Message) {
	if slices.ContainsFunc(msgs, isLarge) {
		<-g.gate
	}
	g.sink.Deliver(from, msgs)
}

// order returns the copysets and last indexes of the ordered messages that have arrived.
func (s *sink) order() (out []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.got {
		if ordered(&m) {
			out = append(out, fmt.Sprintf("%d:%d", m.Copyset, lastIndex(&m)))
		}
	}
	return out
}

// awaitLarge waits until the first stream for large messages is up, and returns it.
func (n *node) awaitLarge(t *testing.T, to layout.ChunkserverID) (l *link) {
	t.Helper()
	p := (*n.peers.Load())[to]
	testenv.Eventually(t, "a stream for large messages", func() (ok bool) {
		p.route(func(*router) {
			ok = p.open(smallStreams)
			l = p.mu.links[smallStreams]
		})
		return ok
	})
	return l
}

// TestSmallPassesLarge: a payload delays the later messages of its copyset, and no others.
func TestSmallPassesLarge(t *testing.T) {
	a, b := start(t, 1, 9, "127.0.0.1:0"), start(t, 2, 9, "127.0.0.1:0")
	g := &gated{gate: make(chan struct{})}
	open := sync.OnceFunc(func() { close(g.gate) })
	defer open()
	b.Bind(g)
	a.SetAddresses(map[layout.ChunkserverID]string{2: b.addr})
	a.awaitStreams(t, 2)
	a.awaitLarge(t, 2)
	a.Send(2, []multiraft.Message{app(1, 0, make([]byte, 1<<20)), app(1, 1, smallData), app(1, 2), timeoutNow(1), app(2, 0, smallData), heartbeat(1)})
	testenv.Eventually(t, "the small messages", func() bool { n, _ := g.count(); return n >= 2 })
	open()
	testenv.Eventually(t, "all messages", func() bool { n, _ := g.count(); return n == 6 })
	if got, want := fmt.Sprint(g.order()), "[2:1 1:1 1:2 1:2 1:0]"; got != want {
		t.Errorf("arrived as %s, want %s", got, want)
	}
}

// TestResponses: an acknowledgement ends a route, a rejection is counted, and a held message arrives without either.
func TestResponses(t *testing.T) {
	a, b := start(t, 1, 9, "127.0.0.1:0"), start(t, 2, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{2: b.addr})
	b.SetAddresses(map[layout.ChunkserverID]string{1: a.addr})
	a.awaitStreams(t, 2)
	b.awaitStreams(t, 1)
	a.awaitLarge(t, 2)
	a.Send(2, []multiraft.Message{app(1, 0, smallData), app(1, 1, largeData)})
	testenv.Eventually(t, "the held message", func() bool { return len(b.sink.order()) == 2 })
	rejection := ack(3, 7)
	rejection.Raft.Reject = new(true)
	b.Send(1, []multiraft.Message{rejection, ack(1, 2)})
	testenv.Eventually(t, "the responses", func() bool { n, _ := a.sink.count(); return n == 2 })
	(*a.peers.Load())[2].route(func(r *router) {
		if len(r.routes) > 0 || a.Rejections() != 1 {
			t.Errorf("%d routes, %d rejections", len(r.routes), a.Rejections())
		}
	})
}

// TestLargeStreamBreaks: raft hears of the loss, entries continue on the first stream, and the stream comes back. It
// ends for good with a lost chunkserver.
func TestLargeStreamBreaks(t *testing.T) {
	a, b := start(t, 1, 9, "127.0.0.1:0"), start(t, 2, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{2: b.addr})
	a.awaitStreams(t, 2)
	l := a.awaitLarge(t, 2)
	a.Send(2, []multiraft.Message{app(1, 0, largeData)})
	testenv.Eventually(t, "the first message", func() bool { return len(b.sink.order()) == 1 })
	_, before := a.sink.count()
	l.conn.Load().Close()
	testenv.Eventually(t, "unreachable", func() bool { _, n := a.sink.count(); return n > before })
	a.Send(2, []multiraft.Message{app(1, 1, largeData)})
	testenv.Eventually(t, "the second message", func() bool { return len(b.sink.order()) == 2 })
	l = a.awaitLarge(t, 2)
	b.Refuse([]layout.ChunkserverID{1})
	testenv.Eventually(t, "the end of the stream", func() bool { return l.conn.Load() == nil })
}
