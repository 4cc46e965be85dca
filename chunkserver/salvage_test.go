package chunkserver

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// salvageMeta is a metaserver that gives one chunkserver a fixed response, or an error.
type salvageMeta struct {
	metav1.UnimplementedNodeServer
	reply *metav1.ChunkserverHeartbeatReply
	err   error
	mu    sync.Mutex
	last  *metav1.ChunkserverHeartbeatRequest
}

func (m *salvageMeta) RegisterChunkserver(_ context.Context, r *metav1.RegisterChunkserverRequest) (*metav1.RegisterChunkserverReply, error) {
	return &metav1.RegisterChunkserverReply{Id: r.GetId(), ClusterId: testCluster[:]}, m.err
}

func (m *salvageMeta) ChunkserverHeartbeat(_ context.Context, r *metav1.ChunkserverHeartbeatRequest) (*metav1.ChunkserverHeartbeatReply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = r
	return m.reply, m.err
}

// await waits for a heartbeat with one copyset that satisfies f.
func (m *salvageMeta) await(t *testing.T, what string, f func(*metav1.ChunkserverHeartbeatRequest, *metav1.CopysetReport) bool) {
	t.Helper()
	var r *metav1.ChunkserverHeartbeatRequest
	testenv.Poll{Every: 5 * time.Millisecond, Details: func() string { return r.String() }}.Eventually(t, what, func() bool {
		m.mu.Lock()
		r = m.last
		m.mu.Unlock()
		return len(r.GetCopysets()) == 1 && f(r, r.GetCopysets()[0])
	})
}

// salvageTick is the tick of the chunkservers that restartWith starts.
const salvageTick = 20 * time.Millisecond

// restartWith restarts a chunkserver of the static cluster with a metaserver. It returns why the chunkserver exited
// instead of serving.
func (b *testbed) restartWith(id layout.ChunkserverID, m *salvageMeta) error {
	b.halt(id)
	r := b.nodes[id]
	cfg := Default()
	cfg.Dir = r.dir
	cfg.Listen = b.addr[id]
	cfg.Capacity = 4 << 30
	cfg.Reserve = 64 << 20
	cfg.Tick = salvageTick
	cfg.Metaservers = []string{metatest.Serve(b.t, m)}
	s, err := New(cfg, Options{})
	if err != nil {
		b.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	r.stop = cancel
	r.done = make(chan error, 1)
	go func() { r.done <- s.Run(ctx) }()
	select {
	case <-s.Started():
		r.s = s
	case err = <-r.done:
		cancel()
	}
	return err
}

// TestSalvage salvages a copyset through heartbeats and the data protocol. The two lost chunkservers then restart
// together. A metaserver rejects them. Without one they form no quorum, whether or not the survivor refuses them.
func TestSalvage(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		b := newTestbed(t, 1)
		data := bytes.Repeat([]byte{7}, layout.BlockSize)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		ask := func(id layout.ChunkserverID, r *chunkv1.Request) *chunkv1.Response {
			c := b.dial(id)
			defer c.close()
			return c.do(r)[r.GetId()]
		}
		survivor := b.leader()
		if r := ask(survivor, request(chunkv1.Op_OP_WRITE, 0, 1, data)); r.GetStatus() != chunkv1.Status_STATUS_OK {
			t.Fatal(r)
		}
		lost := []layout.ChunkserverID{survivor%3 + 1, (survivor+1)%3 + 1}
		meta := func(r *metav1.ChunkserverHeartbeatReply) *salvageMeta {
			for id, address := range b.addr {
				r.Addresses = append(r.Addresses, &metav1.ChunkserverAddress{Id: uint64(id), Address: address})
			}
			r.ElectionRevision, r.IntervalMs = 1, 50
			return &salvageMeta{reply: r}
		}
		for id := range b.nodes {
			b.halt(id)
		}
		for id := range b.nodes { // each stores the addresses, and reports its log
			m := meta(&metav1.ChunkserverHeartbeatReply{})
			must(b.restartWith(id, m))
			m.await(t, "the report for the plan", func(r *metav1.ChunkserverHeartbeatRequest, c *metav1.CopysetReport) bool {
				return r.GetElectionRevision() == 1 && c.GetLastTerm() > 0 && c.GetLastIndex() > 0 && c.GetLeaderlessLonger() && c.GetLeaderlessMs() > 100
			})
			b.halt(id)
		}
		m := meta(&metav1.ChunkserverHeartbeatReply{Orders: []*metav1.Order{{Copyset: 1, Do: &metav1.Order_Salvage{
			Salvage: &metav1.SalvageCopyset{Number: 2, Peer: uint64(survivor), ConfVersion: 1 << 24, Term: 1 << 24},
		}}}})
		must(b.restartWith(survivor, m))
		m.await(t, "the salvage", func(_ *metav1.ChunkserverHeartbeatRequest, c *metav1.CopysetReport) bool {
			return c.GetSalvage() == 2 && c.GetClosed() && c.GetLeader() && len(c.GetPeers()) == 1 && c.GetConfVersion() == 1<<24
		})
		if r := ask(survivor, request(chunkv1.Op_OP_WRITE, 0, 2, make([]byte, layout.BlockSize))); r.GetStatus() != chunkv1.Status_STATUS_BUSY {
			t.Fatalf("a write to the closed copyset: %v", r)
		}
		if r := ask(survivor, &chunkv1.Request{Id: 1, Op: chunkv1.Op_OP_OPEN, Copyset: 1, Seq: 2}); r.GetStatus() != chunkv1.Status_STATUS_OK {
			t.Fatal(r)
		}
		none := func() *salvageMeta { return &salvageMeta{err: status.Error(codes.Internal, "no metaserver")} }
		for _, id := range lost {
			if err := b.restartWith(id, &salvageMeta{err: status.Error(codes.PermissionDenied, "removed")}); !errors.As(err, new(*heartbeat.RefusedError)) {
				t.Fatalf("a lost chunkserver with a metaserver: %v", err)
			}
			must(b.restartWith(id, none()))
		}
		apart := func() {
			t.Helper()
			for end := time.Now().Add(4 * time.Duration(Default().ElectionTicks) * salvageTick); time.Now().Before(end); time.Sleep(salvageTick) {
				for _, id := range lost {
					if r := ask(id, request(chunkv1.Op_OP_READ, 0, 0, nil)); r.GetStatus() != chunkv1.Status_STATUS_NOT_LEADER {
						t.Fatalf("the lost chunkserver %d responds %v", id, r.GetStatus())
					}
				}
			}
			if r := ask(b.leader(), request(chunkv1.Op_OP_READ, 0, 0, nil)); !bytes.Equal(r.GetData(), data) {
				t.Fatalf("the survivor responds %v", r.GetStatus())
			}
		}
		apart()
		for id, want := range map[layout.ChunkserverID]codes.Code{survivor: codes.OK, lost[0]: codes.FailedPrecondition} {
			c := b.dial(id)
			_, err := raftv1.NewRaftClient(c.conn).ReadBlocks(t.Context(), &raftv1.ReadBlocksRequest{
				Version: 1, Cluster: testCluster[:], Copyset: 1, Volume: 9, Length: layout.BlockSize, MinApplied: 1, Salvage: 2,
			})
			c.close()
			if status.Code(err) != want {
				t.Errorf("a repair after the salvage, from chunkserver %d: %v", id, err)
			}
		}
		m = meta(&metav1.ChunkserverHeartbeatReply{Lost: []uint64{uint64(min(lost[0], lost[1])), uint64(max(lost[0], lost[1]))}})
		must(b.restartWith(survivor, m))
		m.await(t, "the fence", func(r *metav1.ChunkserverHeartbeatRequest, c *metav1.CopysetReport) bool {
			return r.GetLostKnown() == 2 && r.GetLostSum() == uint64(lost[0]+lost[1]) && c.GetSalvage() == 2 && !c.GetClosed()
		})
		must(b.restartWith(survivor, none()))
		for _, id := range lost {
			must(b.restartWith(id, none()))
		}
		apart()
		_, err := stream.Dial(t.Context(), nil, b.addr[survivor], stream.Hello{Purpose: stream.RaftControl, Cluster: testCluster, From: lost[0], To: survivor}, 0)
		if err == nil {
			t.Error("after a restart without a metaserver, the survivor accepts a lost chunkserver")
		}
	})
}
