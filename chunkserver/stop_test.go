package chunkserver

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/heartbeat"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// stopMeta is a metaserver that never responds to the report of a stop.
type stopMeta struct {
	metav1.UnimplementedNodeServer
	heard   chan struct{}
	stopped atomic.Bool
}

func (*stopMeta) RegisterChunkserver(context.Context, *metav1.RegisterChunkserverRequest) (*metav1.RegisterChunkserverReply, error) {
	return &metav1.RegisterChunkserverReply{Id: 1, ClusterId: testCluster[:]}, nil
}

func (m *stopMeta) ChunkserverHeartbeat(ctx context.Context, r *metav1.ChunkserverHeartbeatRequest) (*metav1.ChunkserverHeartbeatReply, error) {
	if r.GetStopping() {
		m.stopped.Store(true)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	select {
	case m.heard <- struct{}{}:
	default:
	}
	return &metav1.ChunkserverHeartbeatReply{ElectionRevision: 1}, nil
}

// TestReportsItsStop: a chunkserver that stops in order reports that, and exits also without a response.
func TestReportsItsStop(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		m := &stopMeta{heard: make(chan struct{}, 1)}
		cfg := Default()
		cfg.Dir = t.TempDir()
		cfg.Listen = "127.0.0.1:0"
		cfg.Capacity = 4 << 30
		cfg.Reserve = 64 << 20
		cfg.Metaservers = []string{metatest.Serve(t, m)}
		s, err := New(cfg, Options{SegmentSize: testSegmentSize})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- s.Run(ctx) }()
		select {
		case <-m.heard:
		case err := <-done:
			t.Fatal(err)
		}
		cancel()
		select {
		case err := <-done:
			if err != nil || !m.stopped.Load() {
				t.Errorf("%v; the stop was reported: %v", err, m.stopped.Load())
			}
		case <-time.After(30 * time.Second):
			t.Fatal("the chunkserver waits for the metaserver")
		}
	})
}

// rejectingMeta makes its chunkserver the only voter of a copyset. It rejects the first heartbeat that reports a leader.
type rejectingMeta struct {
	metav1.UnimplementedNodeServer
	// rejected gets the log position of that heartbeat, and origins the origin of each registration.
	rejected, origins chan uint64
}

func (m *rejectingMeta) RegisterChunkserver(_ context.Context, r *metav1.RegisterChunkserverRequest) (*metav1.RegisterChunkserverReply, error) {
	m.origins <- r.GetLogOrigin()
	if r.GetId() != 0 {
		return nil, status.Error(codes.PermissionDenied, "an older copy")
	}
	return &metav1.RegisterChunkserverReply{Id: 1, ClusterId: testCluster[:]}, nil
}

func (m *rejectingMeta) ChunkserverHeartbeat(_ context.Context, r *metav1.ChunkserverHeartbeatRequest) (*metav1.ChunkserverHeartbeatReply, error) {
	if c := r.GetCopysets(); len(c) > 0 && c[0].GetLeader() {
		m.rejected <- r.GetLogPosition()
		return nil, status.Error(codes.PermissionDenied, "an older copy")
	}
	create := &metav1.CreatePeer{Peer: 1, Peers: []*metav1.Peer{{Id: 1, Chunkserver: 1}}}
	orders := []*metav1.Order{{Copyset: 7, Do: &metav1.Order_Create{Create: create}}}
	return &metav1.ChunkserverHeartbeatReply{ElectionRevision: 1, Orders: orders}, nil
}

// TestRejectedWhileLeading: a machine was reverted together with its process, whose heartbeat is then rejected. The process
// accepts no more requests, although it has no successor. What it writes while it stops does not get the next one accepted.
func TestRejectedWhileLeading(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		m := &rejectingMeta{rejected: make(chan uint64, 1), origins: make(chan uint64, 2)}
		cfg := Default()
		cfg.Dir = t.TempDir()
		cfg.Listen = "127.0.0.1:0"
		cfg.Capacity = 4 << 30
		cfg.Reserve = 64 << 20
		cfg.Metaservers = []string{metatest.Serve(t, m)}
		done := make(chan error, 1)
		start := func() *Server {
			s, err := New(cfg, Options{SegmentSize: testSegmentSize})
			if err != nil {
				t.Fatal(err)
			}
			go func() { done <- s.Run(t.Context()) }()
			return s
		}

		s := start()
		<-m.origins
		position := <-m.rejected
		time.Sleep(handoverMax / 2)
		if conn, err := stream.Dial(t.Context(), nil, s.address, stream.Hello{Purpose: stream.Chunk, Cluster: testCluster}, 1<<20); err == nil {
			conn.Abort()
			t.Error("the rejected process accepts a gateway's stream")
		}
		if err := <-done; !errors.As(err, new(*heartbeat.RefusedError)) {
			t.Fatalf("the process has ended with %v", err)
		}

		start()
		if origin := <-m.origins; origin != position {
			t.Errorf("the position %d was rejected, and the next process claims %d", position, origin)
		}
		<-done
	})
}
