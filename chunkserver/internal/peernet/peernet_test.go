package peernet

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// sink notes what arrives.
type sink struct {
	mu   sync.Mutex
	got  []multiraft.Message
	from layout.ChunkserverID
	lost int

	partners atomic.Pointer[[]layout.ChunkserverID]
}

func (s *sink) Deliver(from layout.ChunkserverID, msgs []multiraft.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.from = from
	s.got = append(s.got, msgs...)
}

func (s *sink) Unreachable(layout.ChunkserverID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lost++
}

func (s *sink) Rouse(layout.ChunkserverID) {}

func (s *sink) ReceiveImage(multiraft.Message) (*multiraft.Incoming, error) {
	return nil, multiraft.ErrNoGroup
}

func (s *sink) Group(layout.CopysetID) *multiraft.Group { return nil }

// Partners returns the chunkservers that the tests start, unless a test has set others.
func (s *sink) Partners() []layout.ChunkserverID {
	if p := s.partners.Load(); p != nil {
		return *p
	}
	return []layout.ChunkserverID{1, 2, 3, 4}
}

func (s *sink) count() (int, int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.got), s.lost
}

// node is a Net that listens.
type node struct {
	*Net
	sink *sink
	addr string
	end  func()
}

func start(t *testing.T, id layout.ChunkserverID, cluster byte, addr string) *node {
	t.Helper()
	lis, err := network.Listen(addr)
	if err != nil {
		t.Fatal(err)
	}
	n := &node{Net: New(Config{Cluster: [16]byte{cluster}, Self: id}), sink: &sink{}, addr: lis.Addr().String()}
	n.Bind(n.sink)
	streams := stream.NewServer(lis, stream.Config{Cluster: n.cfg.Cluster, Self: id, Services: n.Streams()})
	g := grpc.NewServer()
	raftv1.RegisterRaftServer(g, n.Service())
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = streams.Run(ctx) })
	wg.Go(func() { _ = g.Serve(streams.Others()) })
	n.end = func() { cancel(); g.Stop(); wg.Wait() }
	t.Cleanup(n.stop)
	return n
}

func (n *node) stop() {
	n.end()
	n.Close()
}

// awaitStreams waits until both streams to a chunkserver are up.
func (n *node) awaitStreams(t *testing.T, to layout.ChunkserverID) {
	t.Helper()
	p := (*n.peers.Load())[to]
	testenv.Eventually(t, "both streams", func() bool { return p.control.conn.Load() != nil && p.data.conn.Load() != nil })
}

func heartbeat(i uint64) multiraft.Message {
	return multiraft.Message{Copyset: 5, Stamp: i, Raft: &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), To: new(uint64(2)), From: new(uint64(1)), Term: &i}}
}

// entries returns the i-th MsgApp of a copyset, with i as its stamp.
func entries(i uint64, size int) multiraft.Message {
	m := app(5, i, make([]byte, size))
	m.Stamp = i
	return m
}

func TestSend(t *testing.T) {
	a, b := start(t, 1, 9, "127.0.0.1:0"), start(t, 2, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{2: b.addr, 1: a.addr})
	a.awaitStreams(t, 2)
	before, _ := b.sink.count()
	for i := range uint64(100) {
		a.Send(2, []multiraft.Message{heartbeat(i), entries(i, 100<<10)})
	}
	testenv.Eventually(t, "all messages", func() bool { n, _ := b.sink.count(); return n >= before+200 })
	b.sink.mu.Lock()
	defer b.sink.mu.Unlock()
	if b.sink.from != 1 {
		t.Errorf("from %d", b.sink.from)
	}
	last := map[raftpb.MessageType]uint64{}
	for _, m := range b.sink.got[before:] {
		if m.Stamp < last[m.Raft.GetType()] {
			t.Errorf("%v %d after %d", m.Raft.GetType(), m.Stamp, last[m.Raft.GetType()])
		}
		last[m.Raft.GetType()] = m.Stamp
		if m.Raft.GetType() == raftpb.MsgHeartbeat && m.Stamp != m.Raft.GetTerm() {
			t.Errorf("stamp %d of heartbeat %d", m.Stamp, m.Raft.GetTerm())
		}
	}
}

// TestTimeoutNowBehindEntries: a successor that is told to campaign has what it was sent before.
func TestTimeoutNowBehindEntries(t *testing.T) {
	a, b := start(t, 1, 9, "127.0.0.1:0"), start(t, 2, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{2: b.addr, 1: a.addr})
	a.awaitStreams(t, 2)
	a.awaitLarge(t, 2)
	const size = 4 << 20
	const rounds = queueBytes/size - 1 // a full queue drops messages, and the stream may not start before the last round
	before, _ := b.sink.count()
	for i := range uint64(rounds) {
		a.Send(2, []multiraft.Message{entries(i+2, size)})
		now := timeoutNow(5)
		now.Stamp = i + 2
		a.Send(2, []multiraft.Message{now})
	}
	testenv.Eventually(t, "all messages", func() bool { n, _ := b.sink.count(); return n >= before+2*rounds })
	b.sink.mu.Lock()
	defer b.sink.mu.Unlock()
	last := uint64(0)
	for _, m := range b.sink.got[before:] {
		round := m.Stamp
		switch m.Raft.GetType() {
		case raftpb.MsgApp:
			last = round
		case raftpb.MsgTimeoutNow:
			if round != last {
				t.Errorf("the message of round %d came after the entries of round %d", round, last)
			}
		}
	}
}

func TestReconnect(t *testing.T) {
	a, b := start(t, 1, 9, "127.0.0.1:0"), start(t, 2, 9, freeport.Address(t))
	a.SetAddresses(map[layout.ChunkserverID]string{2: b.addr})
	arrives := func(to *node) func() bool {
		return func() bool {
			a.Send(2, []multiraft.Message{heartbeat(1)})
			n, _ := to.sink.count()
			return n > 0
		}
	}
	testenv.Eventually(t, "the first message", arrives(b))
	b.stop()
	testenv.Eventually(t, "unreachable", func() bool { _, n := a.sink.count(); return n > 0 })
	again := start(t, 2, 9, b.addr)
	testenv.Eventually(t, "a message after a restart", arrives(again))
	moved := start(t, 2, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{2: moved.addr})
	testenv.Eventually(t, "a message at the new address", arrives(moved))
}

func TestStrangers(t *testing.T) {
	a := start(t, 1, 9, "127.0.0.1:0")
	other := start(t, 2, 8, "127.0.0.1:0")
	wrong := start(t, 4, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{2: other.addr, 3: wrong.addr})
	for range 20 {
		a.Send(2, []multiraft.Message{heartbeat(1)})
		a.Send(3, []multiraft.Message{heartbeat(1)})
		time.Sleep(5 * time.Millisecond)
	}
	for _, n := range []*node{other, wrong} {
		if got, _ := n.sink.count(); got > 0 {
			t.Errorf("chunkserver %d took %d messages that were not for it", n.cfg.Self, got)
		}
	}
	if _, lost := a.sink.count(); lost == 0 {
		t.Error("nobody was told")
	}
}

func TestQueueBound(t *testing.T) {
	a := start(t, 1, 9, "127.0.0.1:0")
	l := &link{net: a.Net, to: 2}
	for range queueBytes/(1<<20) + 10 {
		l.start(l.add(new(entries(1, 1<<20))))
	}
	if _, lost := a.sink.count(); lost == 0 || l.mu.bytes > queueBytes {
		t.Errorf("%d bytes wait, %d times told", l.mu.bytes, lost)
	}
}

func TestReadBlocksRefuses(t *testing.T) {
	a := start(t, 1, 9, "127.0.0.1:0")
	conn, err := grpc.NewClient("passthrough:///"+a.addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	cluster := [16]byte{9}
	for name, c := range map[string]struct {
		r    *raftv1.ReadBlocksRequest
		want codes.Code
	}{
		"version":  {&raftv1.ReadBlocksRequest{Version: 2, Cluster: cluster[:], Length: 4096}, codes.FailedPrecondition},
		"cluster":  {&raftv1.ReadBlocksRequest{Version: 1, Length: 4096}, codes.FailedPrecondition},
		"range":    {&raftv1.ReadBlocksRequest{Version: 1, Cluster: cluster[:], Length: 100}, codes.InvalidArgument},
		"too much": {&raftv1.ReadBlocksRequest{Version: 1, Cluster: cluster[:], Length: 1 << 30}, codes.InvalidArgument},
		"no peer":  {&raftv1.ReadBlocksRequest{Version: 1, Cluster: cluster[:], Length: 4096}, codes.NotFound},
	} {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := raftv1.NewRaftClient(conn).ReadBlocks(ctx, c.r)
		cancel()
		if status.Code(err) != c.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}
