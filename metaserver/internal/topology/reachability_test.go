package topology

import (
	"context"
	"maps"
	"net"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

var cluster = [16]byte{1}

// serve returns the address of a chunkserver that refuses every stream for now if it is not ready.
func serve(t *testing.T, id layout.ChunkserverID, ready bool) string {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := stream.NewServer(lis, stream.Config{Cluster: cluster, Self: id, Services: map[stream.Purpose]stream.Service{stream.Chunk: {
		Check: func(*stream.Hello) error {
			if !ready {
				return stream.Refuse(stream.NotReady, "the disk is being read")
			}
			return nil
		},
		Serve: func(ctx context.Context, c *stream.Conn) {},
	}}})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return lis.Addr().String()
}

// TestUnreached: a chunkserver that does not answer at its address in two rounds is told, and forgotten when it does.
func TestUnreached(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	up := map[layout.ChunkserverID]string{
		1: serve(t, 1, true), 2: serve(t, 2, false), 3: closed.Addr().String(), 4: serve(t, 5, true),
	}
	_ = closed.Close() // only now, or one of the servers could get its port
	var w Reachability
	w.round(t.Context(), cluster, up)
	if got := w.Unreachable(); len(got) != 0 {
		t.Errorf("told after one round: %v", got)
	}
	w.round(t.Context(), cluster, up)
	want := map[layout.ChunkserverID]string{3: "connection refused", 4: "another chunkserver answers there"}
	if got := w.Unreachable(); !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	up[3], up[4] = serve(t, 3, true), serve(t, 4, true)
	w.round(t.Context(), cluster, up)
	if got := w.Unreachable(); len(got) != 0 {
		t.Errorf("reached, and told: %v", got)
	}
}
