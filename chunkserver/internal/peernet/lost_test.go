package peernet

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// TestLost: the streams of a lost chunkserver end in both directions, and it gets no new one and no call through.
func TestLost(t *testing.T) {
	lost := start(t, 1, 9, "127.0.0.1:0")
	b := start(t, 2, 9, "127.0.0.1:0")
	other := start(t, 3, 9, "127.0.0.1:0")
	addresses := map[layout.ChunkserverID]string{1: lost.addr, 2: b.addr, 3: other.addr}
	for _, n := range []*node{lost, b, other} {
		n.SetAddresses(addresses)
	}
	lost.awaitStreams(t, 2)
	b.awaitStreams(t, 1)
	b.Refuse([]layout.ChunkserverID{1})
	b.SetAddresses(addresses)
	p := (*lost.peers.Load())[2]
	testenv.Eventually(t, "the idle streams end", func() bool { return p.control.conn.Load() == nil && p.data.conn.Load() == nil })
	if _, err := stream.Dial(t.Context(), nil, b.addr, stream.Hello{Purpose: stream.RaftControl, Cluster: [16]byte{9}, From: 1, To: 2}, 0); err == nil {
		t.Error("a new stream was accepted")
	}
	if _, linked := b.Links()[1]; linked {
		t.Error("it still connects to the lost chunkserver")
	}
	other.awaitStreams(t, 2)
	other.Send(2, []multiraft.Message{heartbeat(1)})
	testenv.Eventually(t, "the message of another", func() bool { n, _ := b.sink.count(); return n == 1 })

	snap, err := proto.Marshal(&raftpb.Message{Type: raftpb.MsgSnap.Enum()})
	if err != nil {
		t.Fatal(err)
	}
	client := raftv1.NewRaftClient(p.bulk)
	cluster := lost.cfg.Cluster[:]
	for from, refused := range map[uint64]bool{0: true, 1: true, 3: false} {
		_, read := client.ReadBlocks(t.Context(), &raftv1.ReadBlocksRequest{Version: Version, Cluster: cluster, Chunkserver: from})
		_, install := b.accept(&raftv1.ImagePart{Version: Version, Cluster: cluster, Chunkserver: from, Message: snap})
		for _, err := range []error{read, install} {
			if (status.Code(err) == codes.PermissionDenied) != refused {
				t.Errorf("a call from %d: %v", from, err)
			}
		}
	}
	if _, err := other.ReadBlocks(t.Context(), 2, 5, layout.ChunkID{}, 0, layout.BlockSize, 0); status.Code(err) != codes.NotFound {
		t.Errorf("a read by another chunkserver: %v", err)
	}
}

// blockServer responds to every read with a block of zeroes, as the chunkserver self.
type blockServer struct {
	raftv1.UnimplementedRaftServer
	self atomic.Uint64
}

func (s *blockServer) ReadBlocks(context.Context, *raftv1.ReadBlocksRequest) (*raftv1.ReadBlocksReply, error) {
	data := make([]byte, layout.BlockSize)
	return &raftv1.ReadBlocksReply{
		Data: data, Crcs: []uint32{layout.CRC(data)}, Chunkserver: s.self.Load(),
		ReplicaIndex: 9, ReplicaTerm: 2, ReplicaSalvage: 1, UnchangedFrom: 4, UnchangedThrough: 8,
	}, nil
}

// TestLostAtSameAddress: blocks from a lost chunkserver at its replacement's address are not used.
func TestLostAtSameAddress(t *testing.T) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	s := &blockServer{}
	raftv1.RegisterRaftServer(g, s)
	var wg sync.WaitGroup
	wg.Go(func() { _ = g.Serve(lis) })
	defer wg.Wait()
	defer g.Stop()
	a := start(t, 3, 9, "127.0.0.1:0")
	a.SetAddresses(map[layout.ChunkserverID]string{4: lis.Addr().String()})
	check := func(self uint64, want bool) {
		t.Helper()
		s.self.Store(self)
		got, err := a.ReadBlocks(t.Context(), 4, 5, layout.ChunkID{}, 0, layout.BlockSize, 0)
		if (err == nil) != want {
			t.Errorf("a response from %d: %v", self, err)
		}
		if want && (got.At != apply.Position{Index: 9, Term: 2, Salvage: 1} || got.Span != apply.Span{First: 4, Last: 8}) {
			t.Errorf("a copy at %+v with the span %+v", got.At, got.Span)
		}
	}
	check(0, false)
	check(1, false)
	a.Refuse([]layout.ChunkserverID{1})
	check(0, false)
	check(1, false)
	check(4, true)
}
