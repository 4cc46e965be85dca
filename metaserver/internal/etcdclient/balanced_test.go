package etcdclient

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
)

// statusServer responds to Status, and counts the calls that came over another connection than the one before.
type statusServer struct {
	pb.UnimplementedMaintenanceServer
	last        atomic.Value
	connections atomic.Int64
}

func (s *statusServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	from, _ := peer.FromContext(ctx)
	if s.last.Swap(from.Addr.String()) != from.Addr.String() {
		s.connections.Add(1)
	}
	return &pb.StatusResponse{DbSize: 7}, nil
}

// TestStatusKeepsTheConnection: polls of the cluster's own member share a connection, and fail when the member stops.
func TestStatusKeepsTheConnection(t *testing.T) {
	const polls = 5
	for machine, want := range map[string]int64{"": polls, "a machine": 1} {
		l := must(net.Listen("tcp", "127.0.0.1:0"))(t)
		member, server := &statusServer{}, grpc.NewServer()
		pb.RegisterMaintenanceServer(server, member)
		go func() { _ = server.Serve(l) }()
		t.Cleanup(server.Stop)
		address := l.Addr().String()
		m := must(New(Options{Endpoints: []string{address}, Log: zap.NewNop()}))(t)
		t.Cleanup(func() { _ = m.Close() })

		for range polls {
			m.machines.Store(address, machine)
			if r := must(m.Balanced().Status(t.Context(), address))(t); r.DbSize != 7 {
				t.Fatalf("got the size %d", r.DbSize)
			}
		}
		if got := member.connections.Load(); got != want {
			t.Errorf("machine %q: %d polls took %d connections, want %d", machine, polls, got, want)
		}

		server.Stop()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		if _, err := m.Balanced().Status(ctx, address); err == nil {
			t.Errorf("machine %q: a stopped member has responded", machine)
		}
		cancel()
	}
}
