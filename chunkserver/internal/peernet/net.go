package peernet

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/protobuf/proto"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Version is the supported version of api/raft/v1.
const Version = 1

// Limits.
const (
	// MessageMax bounds one gRPC message, in bytes.
	MessageMax = 64 << 20
	// payloadMax limits a batch, in bytes: one message with the largest entry, or several small ones. controlMax limits
	// a batch of messages without entries.
	payloadMax = 64 << 20
	controlMax = 4 << 20
	// batchBytes limits a batch of several raft messages.
	batchBytes = 64<<10 - 512
	// queueMessages and queueBytes bound the messages that wait for one stream.
	queueMessages = 64 << 10
	queueBytes    = 64 << 20
	// window is the flow-control window of streams and connections, in bytes.
	window = 32 << 20
	// bufferSize is the size of each connection's read and write buffers, in bytes.
	bufferSize = 128 << 10
	// redialMin and redialMax bound the backoff before a broken stream is reconnected.
	redialMin, redialMax = 10 * time.Millisecond, 250 * time.Millisecond
)

// Host receives the messages.
type Host interface {
	Deliver(from layout.ChunkserverID, msgs []multiraft.Message)
	Unreachable(cs layout.ChunkserverID)
	Rouse(cs layout.ChunkserverID)
	ReceiveImage(m multiraft.Message) (*multiraft.Incoming, error)
	Group(id layout.CopysetID) *multiraft.Group
	Partners() []layout.ChunkserverID
}

// Pace throttles raft snapshots.
type Pace interface {
	// RateMin returns a raft snapshot's minimum rate in bytes per second, regardless of host load. lacking is set if
	// its copyset is missing a replica.
	RateMin(lacking bool) uint64
	// Begin returns the Pause of a new transfer.
	Begin() Pause
}

// Pause waits after a part of a raft snapshot whose read or write lasted took. It returns early if ctx is done. It
// reports whether the next parts should be short.
type Pause func(ctx context.Context, bytes int, took time.Duration, rateMin uint64) (short bool)

// Config configures a Net.
type Config struct {
	// Cluster and Self name this chunkserver to others. Required.
	Cluster [16]byte
	Self    layout.ChunkserverID
	// Identity authenticates this machine. If it is nil, connections are unencrypted.
	Identity *trust.Identity
	// Pace may be nil, which disables throttling.
	Pace Pace
	// Transferred is called when a raft snapshot that was sent or received has been installed. It may be nil.
	Transferred func()
	// Logger may be nil.
	Logger *zap.Logger
}

// Net sends to other chunkservers, and receives from them through Streams and Service. It implements
// multiraft.Transport.
type Net struct {
	cfg  Config
	log  *zap.Logger
	host atomic.Pointer[Host]

	ctx    context.Context // canceled by Close, which stops the links' goroutines
	cancel context.CancelFunc
	wg     sync.WaitGroup
	// addresses has all chunkservers, and peers those that are connected (partners.go). mu serializes their changes.
	addresses atomic.Pointer[map[layout.ChunkserverID]string]
	peers     atomic.Pointer[map[layout.ChunkserverID]*peer]
	mu        sync.Mutex
	lost      lostSet
	// rejections counts the MsgAppResp that were rejections.
	rejections atomic.Uint64
	// tested is when TestLinks last sent something, or nil.
	tested atomic.Pointer[time.Time]
}

// New returns a Net that drops everything until Bind and SetAddresses are called. The caller must Close it.
func New(cfg Config) *Net {
	n := &Net{cfg: cfg, log: cfg.Logger}
	if n.log == nil {
		n.log = zap.NewNop()
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.peers.Store(&map[layout.ChunkserverID]*peer{})
	n.addresses.Store(&map[layout.ChunkserverID]string{})
	n.wg.Go(n.review)
	return n
}

// Bind sets the receiver of incoming messages.
func (n *Net) Bind(h Host) { n.host.Store(&h) }

// Close closes all connections and waits for their goroutines. The servers that serve n must be stopped first.
func (n *Net) Close() {
	n.cancel()
	n.mu.Lock()
	peers := *n.peers.Load()
	n.mu.Unlock()
	for _, p := range peers {
		p.close()
	}
	n.wg.Wait()
}

func (n *Net) dial(id layout.ChunkserverID, address string) (*peer, error) {
	bulk, err := grpc.NewClient("passthrough:///"+address, append(n.cfg.Identity.DialOptions(trust.Chunkserver),
		grpc.WithInitialWindowSize(window), grpc.WithInitialConnWindowSize(window),
		grpc.WithWriteBufferSize(bufferSize), grpc.WithReadBufferSize(bufferSize),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MessageMax), grpc.MaxCallSendMsgSize(MessageMax)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: redialMin, Multiplier: 2, Jitter: 0.2, MaxDelay: redialMax},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 4 * time.Second, PermitWithoutStream: true}),
	)...)
	if err != nil {
		return nil, err
	}
	return newPeer(n, id, address, bulk), nil
}

// Send queues messages; see multiraft.Transport.
func (n *Net) Send(to layout.ChunkserverID, msgs []multiraft.Message) {
	if p := n.reach(to); p != nil {
		p.send(msgs)
	}
}

// received passes the responses among incoming messages to the router of their sender.
func (n *Net) received(from layout.ChunkserverID, msgs []multiraft.Message) {
	if p := (*n.peers.Load())[from]; p != nil {
		if rejections := p.received(msgs); rejections > 0 {
			n.rejections.Add(rejections)
		}
	}
}

// Rejections returns how many MsgApp followers have rejected because they lacked the preceding entry.
func (n *Net) Rejections() uint64 { return n.rejections.Load() }

// Install sends a raft snapshot; see multiraft.Transport.
func (n *Net) Install(ctx context.Context, to layout.ChunkserverID, m multiraft.Message, im *blockstore.Image, sent *atomic.Int64) error {
	p := n.reach(to)
	if p == nil {
		return fmt.Errorf("peernet: no address of chunkserver %d", to)
	}
	raw, err := proto.Marshal(m.Raft)
	if err != nil {
		return fmt.Errorf("peernet: %w", err)
	}
	part := &raftv1.ImagePart{
		Version: Version, Cluster: n.cfg.Cluster[:], Copyset: uint64(m.Copyset),
		FromPeer: m.Raft.GetFrom(), ToPeer: m.Raft.GetTo(), Message: raw, Chunkserver: uint64(n.cfg.Self),
		TotalBytes: uint64(m.ImageBytes),
	}
	err = n.sendSnapshot(ctx, to, p.address, part, im, sent)
	if err == nil {
		n.transferred()
	}
	return err
}

// rateMin returns the minimum rate, in bytes per second, for a raft snapshot of a copyset led here.
func (n *Net) rateMin(id layout.CopysetID) uint64 {
	if n.cfg.Pace == nil {
		return 0
	}
	var g *multiraft.Group
	if h := n.host.Load(); h != nil {
		g = (*h).Group(id)
	}
	return n.cfg.Pace.RateMin(g != nil && g.Degraded())
}

// begin returns the Pause of a new transfer.
func (n *Net) begin() Pause {
	if n.cfg.Pace == nil {
		return func(context.Context, int, time.Duration, uint64) bool { return false }
	}
	return n.cfg.Pace.Begin()
}

func (n *Net) transferred() {
	if n.cfg.Transferred != nil {
		n.cfg.Transferred()
	}
}

// ReadBlocks reads blocks of another peer's replica; see multiraft.Transport.
func (n *Net) ReadBlocks(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, ch layout.ChunkID, off, length uint32, from uint64) (apply.Copy, error) {
	r, err := n.ask(ctx, to, &raftv1.ReadBlocksRequest{
		Copyset: uint64(id), Volume: uint64(ch.Volume), Chunk: ch.Index, Offset: off, Length: length, MinApplied: from,
	})
	c := apply.Copy{Data: r.GetData(), CRCs: r.GetCrcs(), From: from, Through: r.GetApplied()}
	c.At = apply.Position{Index: r.GetReplicaIndex(), Term: r.GetReplicaTerm(), Salvage: r.GetReplicaSalvage()}
	c.Span = apply.Span{First: r.GetUnchangedFrom(), Last: r.GetUnchangedThrough()}
	for _, f := range r.GetFound() {
		found := copyset.Comparison{Differs: f.GetDiffers(), Written: f.GetWritten()}
		c.Found = append(c.Found, apply.CompareResult{Index: f.GetIndex(), Comparison: found})
	}
	return c, err
}

// ReadVersion reads blocks of a volume's version from another peer's replica.
func (n *Net) ReadVersion(ctx context.Context, to layout.ChunkserverID, id layout.CopysetID, version uint64, ch layout.ChunkID, off, length uint32) ([]byte, error) {
	r, err := n.ask(ctx, to, &raftv1.ReadBlocksRequest{
		Copyset: uint64(id), Volume: uint64(ch.Volume), Chunk: ch.Index, Offset: off, Length: length, ContentVersion: version,
	})
	return r.GetData(), err
}

// ask requests blocks from another chunkserver and verifies their checksums.
func (n *Net) ask(ctx context.Context, to layout.ChunkserverID, q *raftv1.ReadBlocksRequest) (*raftv1.ReadBlocksReply, error) {
	p := n.reach(to)
	if p == nil {
		return nil, fmt.Errorf("peernet: no address of chunkserver %d", to)
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	q.Version = Version
	q.Cluster = n.cfg.Cluster[:]
	q.Chunkserver = uint64(n.cfg.Self)
	q.Salvage = n.salvageOf(layout.CopysetID(q.GetCopyset()))
	r, err := raftv1.NewRaftClient(p.bulk).ReadBlocks(ctx, q)
	if err != nil {
		return nil, readError(err)
	}
	if layout.ChunkserverID(r.GetChunkserver()) != to || n.lost.has(to) {
		return nil, fmt.Errorf("peernet: a lost or different chunkserver responded at the address of chunkserver %d", to)
	}
	if len(r.GetData()) != int(q.GetLength()) {
		return nil, fmt.Errorf("peernet: asked for %d bytes, got %d", q.GetLength(), len(r.GetData()))
	}
	if bad := layout.VerifyBlocks(r.GetData(), r.GetCrcs()); bad >= 0 {
		return nil, fmt.Errorf("peernet: block %d of the response does not match its CRC32C", bad)
	}
	return r, nil
}
