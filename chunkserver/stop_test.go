package chunkserver

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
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
