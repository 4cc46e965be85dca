package peernet

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/stream"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// server is a Net with real replicas. It is its own Pace.
type server struct {
	*Net
	host                                  *multiraft.Host
	store                                 *blockstore.Store
	address                               string
	transfers, installed, paced, appended atomic.Int64
	// failWrites and failReads are the numbers of large operations on the data file that are yet to fail.
	failWrites, failReads atomic.Int64
	// failSends is the number of raft snapshots that are yet to end at a failed read.
	failSends atomic.Int64
}

func (s *server) Install(ctx context.Context, to layout.ChunkserverID, m multiraft.Message, im *blockstore.Image, sent *atomic.Int64) error {
	if s.failSends.Add(-1) >= 0 {
		im.OnDamagedBlock(nil)
	}
	return s.Net.Install(ctx, to, m, im, sent)
}

// RateMin expects that a single voter counts as degraded.
func (s *server) RateMin(lacking bool) uint64 {
	if lacking {
		return 77
	}
	return 1
}

func (s *server) Begin() Pause {
	s.transfers.Add(1)
	return func(_ context.Context, bytes int, _ time.Duration, rateMin uint64) bool {
		if rateMin == 77 {
			s.paced.Add(int64(bytes))
		}
		return s.paced.Load()>>20%2 == 0
	}
}

func (s *server) fault(op vfstest.Op) (f vfstest.Fault) {
	switch large := op.Base() == "blocks" && op.Length >= 64<<10; {
	case large && op.Kind == vfstest.OpWriteAt && s.failWrites.Add(-1) >= 0:
		f.Err = errors.New("injected")
	case large && op.Kind == vfstest.OpReadAt && s.failReads.Add(-1) >= 0:
		f.Flip = []int64{5}
	}
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startServer starts a server.
func startServer(t *testing.T, id layout.ChunkserverID) *server {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := &server{address: lis.Addr().String()}
	cluster := [16]byte{9}
	s.Net = New(Config{Cluster: cluster, Self: id, Pace: s, Transferred: func() { s.installed.Add(1) }})
	cfg := multiraft.Default()
	cfg.Self = id
	cfg.Transport = s
	cfg.FS = vfstest.NewFault(vfstest.NewMem(), s.fault)
	cfg.Dir = "store"
	cfg.SpaceMargin = 0
	cfg.Tick, cfg.ElectionTicks, cfg.Appended = 20*time.Millisecond, 50, func(bytes int64, _ time.Duration) { s.appended.Add(bytes) }
	cfg.Log, err = raftlog.Open(cfg.FS, "log", raftlog.Options{Identity: cluster, SegmentSize: 1 << 20})
	must(t, err)
	cfg.Store, err = blockstore.Open(cfg.FS, "store", blockstore.Identity{Cluster: cluster, Chunkserver: id},
		blockstore.Options{IndexFS: pebblevfs.NewMem(), GrowStep: 4 << 20, Capacity: 256 << 20})
	must(t, err)
	s.store = cfg.Store
	s.host, err = multiraft.New(cfg)
	must(t, err)
	s.Bind(s.host)
	streams := stream.NewServer(lis, stream.Config{Cluster: cluster, Self: id, Services: s.Streams()})
	g := grpc.NewServer(grpc.WaitForHandlers(true))
	raftv1.RegisterRaftServer(g, s.Service())
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.host.Run(t.Context()) })
	wg.Go(func() { _ = streams.Run(t.Context()) })
	wg.Go(func() { _ = g.Serve(streams.Others()) })
	t.Cleanup(func() {
		g.Stop()
		wg.Wait()
		s.Close()
		must(t, errors.Join(cfg.Store.Close(), cfg.Log.Close()))
	})
	return s
}

type replies chan multiraft.Reply

func (w replies) Done(r multiraft.Reply) { w <- r }

var chunk = layout.ChunkID{Volume: 3}

// write writes data to the start of chunk.
func write(t *testing.T, g *multiraft.Group, seq layout.Seq, data []byte) {
	t.Helper()
	c := &copyset.Command{Op: copyset.OpWrite, Chunk: chunk, Length: uint32(len(data)), Initiator: 5, Fence: layout.Fence{Epoch: 1}, Access: 1, Seq: seq, Payload: data}
	for at := 0; at < len(data); at += layout.BlockSize {
		c.CRCs = append(c.CRCs, layout.CRC(data[at:at+layout.BlockSize]))
	}
	testenv.Eventually(t, "a write", func() bool {
		w := make(replies, 1)
		g.Propose(c, w)
		return (<-w).Status == multiraft.Done
	})
}

// TestRaftSnapshot: a new peer gets its content on a stream, also after a
// transfer has failed at either end. Both ends pace it, and a failure leaves nothing behind.
func TestRaftSnapshot(t *testing.T) {
	data := make([]byte, 2<<20+3*layout.BlockSize)
	for at := 0; at < len(data); at += 1000 {
		data[at] = byte(at / 1000)
	}
	for name, x := range map[string]struct {
		failReads, failSends, failWrites int64
	}{
		"stream": {}, "the sender fails": {failReads: 1, failSends: 1}, "the receiver fails": {failWrites: 1},
		"one read is wrong": {failReads: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := startServer(t, 1), startServer(t, 2)
			a.SetAddresses(map[layout.ChunkserverID]string{2: b.address})
			b.SetAddresses(map[layout.ChunkserverID]string{1: a.address})
			must(t, a.host.Found(t.Context(), 5, 51, map[layout.PeerID]layout.ChunkserverID{51: 1}))
			g := a.host.Group(5)
			write(t, g, 1, data)
			a.failReads.Store(x.failReads)
			a.failSends.Store(x.failSends)
			b.failWrites.Store(x.failWrites)
			must(t, b.host.Join(t.Context(), 5, 52))
			change := func(kind copyset.MemberChange, done func() bool) {
				c := &copyset.Change{Replaces: g.Members().Version, Changes: []copyset.MemberChange{kind}}
				testenv.Eventually(t, "a change", func() bool { _ = g.ChangeMembers(t.Context(), c); return done() })
			}
			change(copyset.MemberChange{Kind: copyset.AddLearner, Peer: 52, Chunkserver: 2}, func() bool { return a.installed.Load() > 0 })
			c, err := b.store.Copyset(5)
			must(t, err)
			got := make([]byte, len(data))
			if _, err = c.Read(chunk, 0, got, nil); err != nil || !bytes.Equal(got, data) || b.store.Space().Incoming != 0 {
				t.Errorf("wrong content: %v, %+v", err, b.store.Space())
			}
			if b.transfers.Load() < 1+x.failSends+x.failWrites || b.installed.Load() == 0 ||
				min(a.paced.Load(), b.paced.Load()) < int64(len(data)) {
				t.Errorf("%d transfers, %d installed; paced %d and %d bytes", b.transfers.Load(), b.installed.Load(), a.paced.Load(), b.paced.Load())
			}
			change(copyset.MemberChange{Kind: copyset.Promote, Peer: 52, Chunkserver: 2}, func() bool { return len(b.host.Group(5).Members().Conf.GetVoters()) == 2 })
			if n := b.appended.Load(); n != 0 {
				t.Errorf("%d bytes of the move itself count as a host's", n)
			}
			testenv.Eventually(t, "a measured append", func() bool { write(t, g, 2, data[:layout.BlockSize]); return b.appended.Load() >= layout.BlockSize })
		})
	}
}
