package heartbeat

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/digest"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeMeta is a metaserver with scripted responses.
type fakeMeta struct {
	mu       sync.Mutex
	cluster  [16]byte
	failures int
	register []*metav1.RegisterChunkserverRequest
	beats    []*metav1.ChunkserverHeartbeatRequest
	reply    *metav1.ChunkserverHeartbeatReply
	beatErr  error
}

func (m *fakeMeta) RegisterChunkserver(_ context.Context, r *metav1.RegisterChunkserverRequest, _ ...grpc.CallOption) (*metav1.RegisterChunkserverReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.register = append(m.register, r)
	if m.failures > 0 {
		m.failures--
		return nil, status.Error(codes.Unavailable, "no metaserver")
	}
	return &metav1.RegisterChunkserverReply{Id: 7, ClusterId: m.cluster[:]}, nil
}

func (m *fakeMeta) ChunkserverHeartbeat(_ context.Context, r *metav1.ChunkserverHeartbeatRequest, _ ...grpc.CallOption) (*metav1.ChunkserverHeartbeatReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.beats = append(m.beats, r)
	return m.reply, m.beatErr
}

// fakeHost records orders.
type fakeHost struct {
	mu      sync.Mutex
	founded map[layout.PeerID]layout.ChunkserverID
	joined  []layout.PeerID
	removed []layout.PeerID
	// distrusted are the peers that were stopped.
	distrusted []layout.PeerID
	salvaged   []multiraft.Salvage
}

func (h *fakeHost) Reports() []multiraft.Report {
	return []multiraft.Report{{
		Copyset: 5, Peer: 51, Leading: true, LeaderPeer: 51, Term: 3, Applied: 9, Commit: 10,
		Members: &copyset.Members{
			Version: 4, Conf: &raftpb.ConfState{Voters: []uint64{51}, Learners: []uint64{52}},
			Chunkservers: map[layout.PeerID]layout.ChunkserverID{51: 7, 52: 8},
		},
		Match: map[layout.PeerID]uint64{51: 10, 52: 2}, Usage: map[layout.VolumeID]int64{3: 4096}, Err: errors.New("blocked"),
	}}
}
func (h *fakeHost) Group(layout.CopysetID) *multiraft.Group { return nil }
func (h *fakeHost) Found(_ context.Context, _ layout.CopysetID, _ layout.PeerID, m map[layout.PeerID]layout.ChunkserverID) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.founded = m
	return nil
}

func (h *fakeHost) Distrust(_ layout.CopysetID, p layout.PeerID) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.distrusted = append(h.distrusted, p)
	return nil
}

func (h *fakeHost) Salvage(_ context.Context, _ layout.CopysetID, o multiraft.Salvage) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.salvaged = append(h.salvaged, o)
	return nil
}

func (h *fakeHost) Join(_ context.Context, _ layout.CopysetID, p layout.PeerID) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.joined = append(h.joined, p)
	return nil
}

func (h *fakeHost) Remove(_ context.Context, _ layout.CopysetID, p layout.PeerID) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.removed = append(h.removed, p)
	return nil
}

func config() Config {
	return Config{
		Address: "127.0.0.1:1", Pool: "p", Zone: "z", Server: "s", Logger: zap.NewNop(),
		Disk: func() Disk {
			return Disk{Capacity: 100, Used: 40, Stalled: 3 * time.Second, Err: errors.New("disk gone")}
		},
		Addresses: func(map[layout.ChunkserverID]string) {},
		Digest: func(id layout.CopysetID) *digest.Result {
			return &digest.Result{Copyset: id, Peer: 51, Index: 8, Format: 257, Sum: digest.Sum{1}}
		},
	}
}

func TestRegister(t *testing.T) {
	fs := vfstest.NewMem()
	i, err := OpenIdentity(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	m := &fakeMeta{cluster: [16]byte{9}, failures: 1}
	if err := Register(context.Background(), m, i, config(), 100); err != nil {
		t.Fatal(err)
	}
	if i.Chunkserver() != 7 || i.Cluster() != m.cluster {
		t.Fatalf("chunkserver %d of %x", i.Chunkserver(), i.Cluster())
	}
	again, err := OpenIdentity(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	if again.Chunkserver() != 7 || again.UUID() != i.UUID() || string(m.register[0].GetUuid()) != string(m.register[1].GetUuid()) {
		t.Error("the identity changed")
	}
	if err := Register(context.Background(), m, again, config(), 100); err != nil || len(m.register) != 3 || m.register[2].GetId() != 7 {
		t.Errorf("confirmed: %v, %d calls", err, len(m.register))
	}
	m.failures = 1
	if err := Register(context.Background(), m, again, config(), 100); err != nil {
		t.Errorf("a chunkserver with an id needs a metaserver to start: %v", err)
	}
	if err := Register(context.Background(), refusing{m, codes.PermissionDenied}, again, config(), 100); !errors.As(err, new(*RefusedError)) {
		t.Errorf("the metaserver of another cluster: %v", err)
	}
	if err := Register(context.Background(), &fakeMeta{cluster: [16]byte{8}}, again, config(), 100); !errors.As(err, new(*ForeignError)) {
		t.Errorf("the id of another cluster was taken: %v", err)
	}
	if err := again.Claim([16]byte{8}, 7); !errors.As(err, new(*ForeignError)) {
		t.Errorf("another cluster: %v", err)
	}
	if err := again.Claim(m.cluster, 8); err == nil {
		t.Error("another id was taken")
	}
}

// refusing is a metaserver that refuses every registration.
type refusing struct {
	*fakeMeta
	code codes.Code
}

func (r refusing) RegisterChunkserver(context.Context, *metav1.RegisterChunkserverRequest, ...grpc.CallOption) (*metav1.RegisterChunkserverReply, error) {
	return nil, status.Error(r.code, "the disk belongs to another cluster")
}

func TestRegisterEnds(t *testing.T) {
	i, err := OpenIdentity(vfstest.NewMem(), "d")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	if err := Register(ctx, &fakeMeta{failures: 1 << 30}, i, config(), 1); err == nil {
		t.Error("registered without a metaserver")
	}
	if err := Register(t.Context(), refusing{&fakeMeta{}, codes.InvalidArgument}, i, config(), 1); !errors.As(err, new(*RefusedError)) {
		t.Errorf("what can never be right is said again: %v", err)
	}
}

func newBeat(t *testing.T) (*Beat, *fakeMeta, *fakeHost, *vfstest.Mem) {
	fs := vfstest.NewMem()
	i, err := OpenIdentity(fs, "d")
	if err != nil {
		t.Fatal(err)
	}
	m := &fakeMeta{cluster: [16]byte{9}}
	h := &fakeHost{}
	if err := i.Claim(m.cluster, 7); err != nil {
		t.Fatal(err)
	}
	return New(m, h, i, config()), m, h, fs
}

func TestReport(t *testing.T) {
	b, m, _, _ := newBeat(t)
	m.reply = &metav1.ChunkserverHeartbeatReply{}
	if _, err := b.once(context.Background()); err != nil {
		t.Fatal(err)
	}
	r := m.beats[0]
	c := r.GetCopysets()[0]
	switch {
	case r.GetId() != 7 || r.GetCapacity() != 100 || r.GetUsed() != 40 || r.GetDiskError() != "disk gone":
		t.Errorf("report %v", r)
	case c.GetCopyset() != 5 || !c.GetLeader() || c.GetConfVersion() != 4 || c.GetError() != "blocked" || c.GetUsage()[0].GetAllocated() != 4096:
		t.Errorf("copyset %v", c)
	case c.GetPeers()[0].GetRole() != metav1.PeerRole_PEER_ROLE_VOTER || c.GetPeers()[1].GetRole() != metav1.PeerRole_PEER_ROLE_LEARNER || c.GetPeers()[1].GetMatch() != 2:
		t.Errorf("peers %v", c.GetPeers())
	}
}

// beat sends one heartbeat and executes its response.
func (b *Beat) beat() (time.Duration, error) {
	b.stores, b.moves = make(chan *response, 1), make(chan *response, 1)
	pause, err := b.once(context.Background())
	select {
	case a := <-b.stores:
		err = errors.Join(err, b.persist(a))
		b.execute(context.Background(), a.orders)
	default:
	}
	return pause, err
}

// TestDigest: a replica's digest is reported. An order to distrust the replica takes effect, unless it cites a different digest for
// the same index.
func TestDigest(t *testing.T) {
	b, _, h, _ := newBeat(t)
	d := b.report().GetCopysets()[0].GetDigest()
	if d.GetIndex() != 8 || d.GetFormat() != 257 || len(d.GetSum()) != 16 || d.GetSum()[0] != 1 {
		t.Errorf("reported %v", d)
	}
	order := func(peer uint64, of *metav1.ReplicaDigest) error {
		return b.order(context.Background(), &metav1.Order{Copyset: 5, Do: &metav1.Order_Distrust{
			Distrust: &metav1.DistrustReplica{Peer: peer, Digest: of},
		}})
	}
	if err := order(51, &metav1.ReplicaDigest{Index: 8, Format: 257, Sum: make([]byte, 16)}); err == nil || len(h.distrusted) != 0 {
		t.Errorf("ended by the digest of another: %v, %v", err, h.distrusted)
	}
	for _, of := range []*metav1.ReplicaDigest{d, {Index: 7, Format: 257, Sum: make([]byte, 16)}} {
		if err := order(51, of); err != nil {
			t.Errorf("%v: %v", of, err)
		}
	}
	if len(h.distrusted) != 2 || h.distrusted[0] != 51 {
		t.Errorf("ended: %v", h.distrusted)
	}
}

func TestRevision(t *testing.T) {
	b, m, _, fs := newBeat(t)
	for _, c := range []struct {
		revision int64
		obeyed   bool
	}{{5, true}, {5, true}, {4, false}, {9, true}, {8, false}} {
		m.reply = &metav1.ChunkserverHeartbeatReply{ElectionRevision: c.revision, Addresses: []*metav1.ChunkserverAddress{{Id: 3, Address: "a:1"}}}
		if _, err := b.beat(); (err == nil) != c.obeyed {
			t.Errorf("revision %d: %v", c.revision, err)
		}
		i, err := OpenIdentity(fs, "d")
		if err != nil {
			t.Fatal(err)
		}
		if c.obeyed && (i.Revision() != c.revision || i.Addresses()[3] != "a:1") {
			t.Errorf("on disk: revision %d, addresses %v", i.Revision(), i.Addresses())
		}
	}
}

func TestOrders(t *testing.T) {
	b, m, h, _ := newBeat(t)
	m.reply = &metav1.ChunkserverHeartbeatReply{IntervalMs: 1, Orders: []*metav1.Order{
		{Copyset: 1, Do: &metav1.Order_Create{Create: &metav1.CreatePeer{Peer: 11, Peers: []*metav1.Peer{{Id: 11, Chunkserver: 7}, {Id: 12, Chunkserver: 8}}}}},
		{Copyset: 2, Do: &metav1.Order_Create{Create: &metav1.CreatePeer{Peer: 21, Join: true}}},
		{Copyset: 3, Do: &metav1.Order_Remove{Remove: &metav1.RemoveReplica{Peer: 31}}},
		{Copyset: 4, Do: &metav1.Order_Transfer{Transfer: &metav1.TransferLeader{Peer: 41}}},
		{Copyset: 5},
	}}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); b.Run(ctx) }()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		h.mu.Lock()
		ok := h.founded[12] == 8 && len(h.joined) > 0 && h.joined[0] == 21 && len(h.removed) > 0 && h.removed[0] == 31
		h.mu.Unlock()
		if ok {
			cancel()
			<-done
			return
		}
	}
	cancel()
	<-done
	t.Errorf("founded %v, joined %v, removed %v", h.founded, h.joined, h.removed)
}

func TestForgotten(t *testing.T) {
	b, m, _, _ := newBeat(t)
	m.beatErr = status.Error(codes.NotFound, "no such chunkserver")
	if _, err := b.once(context.Background()); err == nil || len(m.register) != 1 || m.register[0].GetId() != 7 {
		t.Errorf("%v, %d registrations", err, len(m.register))
	}
}

// quietHost has one copyset, whose quiet period is still.
type quietHost struct {
	fakeHost
	peer    layout.PeerID
	still   uint64
	applied uint64
}

func (h *quietHost) Reports() []multiraft.Report {
	r := h.fakeHost.Reports()
	r[0].Peer = h.peer
	r[0].QuietPeriod = h.still
	r[0].Applied = h.applied
	return r
}

// TestQuietReport: the report of a quiesced copyset is encoded once, and again only if it was awake, has another peer or has a new
// digest. The metaserver sees no difference.
func TestQuietReport(t *testing.T) {
	h := &quietHost{peer: 51, still: 1, applied: 9}
	var sum *digest.Result
	id, err := OpenIdentity(vfstest.NewMem(), "d")
	if err != nil {
		t.Fatal(err)
	}
	b := New(nil, h, id, Config{Digest: func(layout.CopysetID) *digest.Result { return sum }})
	told := func() ([]byte, *metav1.CopysetReport) {
		awake, quiet := b.copyset(&h.Reports()[0])
		in, r := &metav1.ChunkserverHeartbeatRequest{}, &metav1.ChunkserverHeartbeatRequest{}
		if awake != nil {
			r.Copysets = append(r.Copysets, awake)
		}
		r.ProtoReflect().SetUnknown(quiet)
		text, err := proto.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(text, in); err != nil || len(in.GetCopysets()) != 1 || len(in.ProtoReflect().GetUnknown()) != 0 {
			t.Fatalf("told is %v: %v", in, err)
		}
		return quiet, in.GetCopysets()[0]
	}
	first, _ := told()
	if again, _ := told(); &again[0] != &first[0] {
		t.Error("it is made anew although nothing has changed")
	}
	for what, change := range map[string]func(){
		"it was awake": func() {
			h.still += 2
			h.applied++
		},
		"another peer":   func() { h.peer++ },
		"another digest": func() { sum = &digest.Result{Peer: h.peer, Index: h.applied} },
		"it is awake": func() {
			h.still = 0
			h.applied++
		},
	} {
		change()
		_, now := told()
		if now.GetApplied() != h.applied || now.GetPeer() != uint64(h.peer) || sum != nil && sum.Peer == h.peer && now.GetDigest() == nil {
			t.Errorf("%s: told is %v", what, now)
		}
	}
}
