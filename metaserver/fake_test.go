package metaserver

import (
	"context"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/network"
	"github.com/ashlar-storage/ashlar/internal/network/simnet"
	"github.com/ashlar-storage/ashlar/internal/testcluster/testetcd"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

func TestMain(m *testing.M) {
	if env := os.Getenv(childEnv); env != "" {
		os.Exit(child(env))
	}
	if env := os.Getenv(memberEnv); env != "" {
		os.Exit(etcdMember(env))
	}
	os.Exit(m.Run())
}

// onlyTo makes a client that asks one metaserver and follows nothing.
func onlyTo(t *testing.T, address string) metav1.AdminClient {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+address, simulated, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
			return call(metadata.AppendToOutgoingContext(ctx, metaclient.ProtocolKey, metaclient.Protocol), method, req, reply, cc, o...)
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return metav1.NewAdminClient(conn)
}

// plain connects without the metadata of the protocol.
func plain(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+address, simulated, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// daemon is a metaserver that a test runs.
type daemon struct {
	*Server
	address string
	cancel  context.CancelFunc
	done    chan error
}

// etcdAddress is where the etcd of a test in virtual time listens.
const etcdAddress = "10.0.0.250:2379"

// virtual runs a parallel test in virtual time, with an empty etcd.
func virtual(t *testing.T, f func(*testing.T, *testetcd.Etcd)) {
	t.Helper()
	t.Parallel()
	simnet.Test(t, func(t *testing.T) { f(t, testetcd.New(t, etcdAddress)) })
}

// loseEtcd restarts etcd without its data.
func loseEtcd(etcd *testetcd.Etcd) {
	etcd.Wipe()
	etcd.Start()
}

// simulated makes a gRPC client use the simulated network.
var simulated = grpc.WithContextDialer(network.Dialer(&net.Dialer{}))

// shortLease is for tests that wait for the end of a lease in real time.
const shortLease = 2 * time.Second

// testConfig is the default configuration with few copysets, and without a directory or automatic rebuilds.
func testConfig(cluster string) Config {
	c := Default()
	c.Dir = ""
	c.Etcd = []string{etcdAddress}
	c.Cluster = cluster
	c.CopysetsPerChunkserver = 4
	c.RecoverAfter = 0
	return c
}

func start(t *testing.T, cfg Config, o Options) *daemon {
	t.Helper()
	return startAt(t, cfg, o, "127.0.0.1:0")
}

func startAt(t *testing.T, cfg Config, o Options, address string) *daemon {
	t.Helper()
	l, err := network.Listen(address)
	if err != nil {
		t.Fatal(err)
	}
	d := &daemon{address: l.Addr().String(), done: make(chan error, 1)}
	cfg.Listen, cfg.Name, o.Listener = d.address, d.address, l
	if testing.Verbose() && o.Log == nil {
		o.Log, _ = zap.NewDevelopment(zap.AddStacktrace(zap.FatalLevel))
	}
	if d.Server, err = New(cfg, o); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	d.cancel = cancel
	go func() { d.done <- d.Run(ctx) }()
	t.Cleanup(func() { d.stop(t) })
	return d
}

func (d *daemon) stop(t *testing.T) {
	t.Helper()
	d.cancel()
	select {
	case <-d.done:
		close(d.done)
	case <-time.After(time.Minute):
		t.Error("the metaserver did not stop")
	}
}

func dial(t *testing.T, addresses ...string) *metaclient.Client {
	t.Helper()
	c, err := metaclient.Dial(addresses, metaclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func etcdClient(t *testing.T) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{etcdAddress}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{simulated}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// eventually polls until f is true.
func eventually(t *testing.T, what string, f func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !f(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not in time: %s", what)
		}
	}
}

// known is the level of the daemons that tests play.
const known = uint32(level.Newest)

// world stands for the chunkservers: it obeys orders as real ones would, without data.
type world struct {
	t      *testing.T
	client *metaclient.Client
	level  atomic.Uint32 // that the chunkservers know

	mu       sync.Mutex
	copysets map[uint64]*fakeCopyset
	servers  map[uint64]*fakeServer
	raised   map[layout.VolumeID]int
	access   map[layout.VolumeID]layout.AccessGeneration // the highest that copysets were told
	refuse   map[uint64]bool                             // copysets that do not answer raises
	digests  map[uint64]*metav1.ReplicaDigest            // of peers
	distrust map[uint64]*metav1.ReplicaDigest            // peers that were ended, with the digest that disproves them
	written  uint64                                      // the volume that has a block in each copyset, 0 for none
	wrong    []string
	// alter changes a heartbeat before it is sent; nil: it is sent as it is.
	alter func(*metav1.ChunkserverHeartbeatRequest)
}

// fakeCopyset is a raft group: its members and who leads.
type fakeCopyset struct {
	version uint64
	members map[uint64]*metav1.Peer
	leader  uint64
	term    uint64
}

type fakeServer struct {
	id       uint64
	replicas map[uint64]uint64 // copyset → peer
	stop     context.CancelFunc
	done     chan struct{}
	revision int64
	cluster  []byte
	history  []byte // the last mark
	orders   int
	lost     bool // it leads nothing any more
}

func newWorld(t *testing.T, c *metaclient.Client) *world {
	w := &world{
		t: t, client: c, copysets: map[uint64]*fakeCopyset{}, servers: map[uint64]*fakeServer{},
		raised: map[layout.VolumeID]int{}, access: map[layout.VolumeID]layout.AccessGeneration{}, refuse: map[uint64]bool{},
		digests: map[uint64]*metav1.ReplicaDigest{}, distrust: map[uint64]*metav1.ReplicaDigest{},
	}
	w.level.Store(known)
	return w
}

// add registers a chunkserver and lets it beat until the test ends.
func (w *world) add(n byte, zone string) uint64 {
	w.t.Helper()
	return w.addAt(n, zone, "127.0.0.1:"+string('0'+rune(n)))
}

// addAt is add for a chunkserver at an address.
func (w *world) addAt(n byte, zone, address string) uint64 {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	r, err := w.client.Node().RegisterChunkserver(ctx, &metav1.RegisterChunkserverRequest{
		Level: w.level.Load(), Uuid: append(make([]byte, 15), n), Address: address, Zone: zone, Capacity: 1 << 40,
	})
	if err != nil {
		w.t.Fatal(err)
	}
	s := &fakeServer{id: r.GetId(), replicas: map[uint64]uint64{}, cluster: r.GetClusterId()}
	w.mu.Lock()
	w.servers[s.id] = s
	w.mu.Unlock()
	w.run(s)
	w.t.Cleanup(func() { w.down(s.id) })
	return s.id
}

func (w *world) run(s *fakeServer) {
	ctx, cancel := context.WithCancel(context.Background())
	s.stop, s.done = cancel, make(chan struct{})
	go func() {
		defer close(s.done)
		for ctx.Err() == nil {
			interval := w.beat(ctx, s)
			select {
			case <-ctx.Done():
			case <-time.After(min(interval, 100*time.Millisecond)):
			}
		}
	}()
}

// down ends the heartbeats of a chunkserver.
func (w *world) down(id uint64) {
	s := w.servers[id]
	s.stop()
	<-s.done
}

// lose ends a chunkserver for good: others lead what it led.
func (w *world) lose(id uint64) {
	w.down(id)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.servers[id].lost = true
	for _, c := range w.copysets {
		if c.members[c.leader].GetChunkserver() == id {
			w.elect(c, slices.Collect(maps.Keys(c.members)))
		}
	}
}

// elect makes one of some peers the leader, if one of them can lead.
func (w *world) elect(c *fakeCopyset, peers []uint64) {
	for _, p := range slices.Sorted(slices.Values(peers)) {
		if !w.servers[c.members[p].GetChunkserver()].lost {
			c.leader = p
			c.term++
			return
		}
	}
}

func (w *world) beat(ctx context.Context, s *fakeServer) time.Duration {
	w.mu.Lock()
	q := &metav1.ChunkserverHeartbeatRequest{
		Level: w.level.Load(), Id: s.id, TimeUnixMs: time.Now().UnixMilli(), Capacity: 1 << 40, Used: 1 << 30, ElectionRevision: s.revision,
		ClusterId: s.cluster, History: s.history,
	}
	for id, peer := range s.replicas {
		q.Copysets = append(q.Copysets, w.report(id, peer))
	}
	if w.alter != nil {
		w.alter(q)
	}
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	r, err := w.client.Node().ChunkserverHeartbeat(ctx, q)
	if err != nil {
		return 50 * time.Millisecond
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.GetElectionRevision() < s.revision {
		return time.Duration(r.GetIntervalMs()) * time.Millisecond // an order of the past is refused
	}
	s.revision, s.history = r.GetElectionRevision(), r.GetHistory()
	for _, o := range r.GetOrders() {
		s.orders++
		w.obey(s, o)
	}
	return time.Duration(r.GetIntervalMs()) * time.Millisecond
}

func (w *world) report(id, peer uint64) *metav1.CopysetReport {
	c := w.copysets[id]
	r := &metav1.CopysetReport{Copyset: id, Peer: peer, Digest: w.digests[peer]}
	if w.distrust[peer] != nil {
		r.Error = "distrusted"
	}
	if c == nil {
		return r
	}
	r.Leader, r.LeaderPeer, r.Term, r.Commit, r.ConfVersion = c.leader == peer, c.leader, c.term, 100, c.version
	r.ConfKept = true
	if r.Leader {
		for _, m := range c.members {
			r.Peers = append(r.Peers, &metav1.Peer{Id: m.GetId(), Chunkserver: m.GetChunkserver(), Role: m.GetRole(), Match: 100})
		}
		if w.written != 0 {
			r.Usage = []*metav1.VolumeUsage{{Volume: w.written, Allocated: 4096}}
		}
	}
	return r
}

// obey does what a chunkserver does with an order.
func (w *world) obey(s *fakeServer, o *metav1.Order) {
	id := o.GetCopyset()
	c := w.copysets[id]
	switch do := o.GetDo().(type) {
	case *metav1.Order_Create:
		if have, ok := s.replicas[id]; ok {
			if have != do.Create.GetPeer() {
				w.wrong = append(w.wrong, "a second replica of a copyset on one chunkserver")
			}
			return
		}
		s.replicas[id] = do.Create.GetPeer()
		if !do.Create.GetJoin() {
			w.found(id, do.Create.GetPeers())
		}
	case *metav1.Order_Change:
		if c == nil || s.replicas[id] != c.leader || do.Change.GetReplaces() != c.version {
			return
		}
		c.version++
		for _, m := range do.Change.GetChanges() {
			w.change(c, m)
		}
	case *metav1.Order_Remove:
		if c != nil && c.members[do.Remove.GetPeer()] != nil {
			w.wrong = append(w.wrong, "a member's replica was removed")
		}
		if s.replicas[id] == do.Remove.GetPeer() {
			delete(s.replicas, id)
		}
	case *metav1.Order_Distrust:
		w.distrust[do.Distrust.GetPeer()] = do.Distrust.GetDigest()
	case *metav1.Order_Transfer:
		if c != nil && s.replicas[id] == c.leader && c.members[do.Transfer.GetPeer()] != nil {
			w.elect(c, []uint64{do.Transfer.GetPeer()})
		}
	}
}

// found makes the raft group when a majority of the founding peers exists.
func (w *world) found(id uint64, peers []*metav1.Peer) {
	if w.copysets[id] != nil {
		return
	}
	var have []uint64
	for _, p := range peers {
		if w.servers[p.GetChunkserver()].replicas[id] == p.GetId() {
			have = append(have, p.GetId())
		}
	}
	if len(have) <= len(peers)/2 {
		return
	}
	c := &fakeCopyset{members: map[uint64]*metav1.Peer{}}
	for _, p := range peers {
		c.members[p.GetId()] = &metav1.Peer{Id: p.GetId(), Chunkserver: p.GetChunkserver(), Role: metav1.PeerRole_PEER_ROLE_VOTER}
	}
	w.elect(c, have)
	w.copysets[id] = c
}

func (w *world) change(c *fakeCopyset, m *metav1.MemberChange) {
	switch m.GetKind() {
	case metav1.MemberChange_KIND_ADD_LEARNER:
		c.members[m.GetPeer()] = &metav1.Peer{Id: m.GetPeer(), Chunkserver: m.GetChunkserver(), Role: metav1.PeerRole_PEER_ROLE_LEARNER}
	case metav1.MemberChange_KIND_PROMOTE:
		c.members[m.GetPeer()].Role = metav1.PeerRole_PEER_ROLE_VOTER
	case metav1.MemberChange_KIND_REMOVE:
		if c.leader == m.GetPeer() {
			w.wrong = append(w.wrong, "the leader was asked to remove itself")
		}
		delete(c.members, m.GetPeer())
	}
}

// RaiseAccess and DeleteVolume make world a Raiser.
func (w *world) RaiseAccess(ctx context.Context, c layout.CopysetID, v layout.VolumeID, gen layout.AccessGeneration) (layout.AccessGeneration, error) {
	err := w.raise(ctx, c, v, gen)
	w.mu.Lock()
	defer w.mu.Unlock()
	return max(w.access[v], gen), err
}

func (w *world) DeleteVolume(ctx context.Context, c layout.CopysetID, v layout.VolumeID) error {
	return w.raise(ctx, c, v, layout.DeletedAccess)
}

func (w *world) raise(ctx context.Context, c layout.CopysetID, v layout.VolumeID, gen layout.AccessGeneration) error {
	w.mu.Lock()
	refuse := w.refuse[uint64(c)]
	if !refuse && w.raised != nil { // nil: nobody asks
		w.raised[v]++
		w.access[v] = max(w.access[v], gen)
	}
	w.mu.Unlock()
	if refuse {
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}
