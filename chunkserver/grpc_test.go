package chunkserver

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	raftv1 "github.com/ashlar-storage/ashlar/api/raft/v1"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// serveClosed runs a chunkserver of a closed cluster, and returns a function that connects to it.
func serveClosed(t *testing.T) (*trusttest.Cluster, func(...grpc.DialOption) *grpc.ClientConn) {
	t.Helper()
	cluster := trusttest.Closed(t)
	cfg := Default()
	cfg.Dir = t.TempDir()
	cfg.Listen = "127.0.0.1:0"
	cfg.Capacity = 4 << 30
	cfg.Reserve = 64 << 20
	s, err := New(cfg, Options{Identity: cluster.Machine(t, trust.Chunkserver), Static: &Static{Cluster: cluster.ID, ID: 1}, SegmentSize: testSegmentSize})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Run(t.Context()) }()
	select {
	case <-s.Started():
		t.Cleanup(func() { <-done })
	case err := <-done:
		t.Fatal(err)
	}
	return cluster, func(options ...grpc.DialOption) *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+s.Address(), options...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
}

// callWithoutBody sends only the headers of a call, and returns the status.
func callWithoutBody(t *testing.T, conn *grpc.ClientConn, method string) codes.Code {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	call, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, method)
	if err == nil {
		err = call.RecvMsg(&raftv1.ReadBlocksReply{})
	}
	return status.Code(err)
}

// TestRefusesBeforeTheBody: each method refuses a caller without the right by the headers alone.
func TestRefusesBeforeTheBody(t *testing.T) {
	cluster, dial := serveClosed(t)
	stranger := dial(grpc.WithTransportCredentials(insecure.NewCredentials()))
	gateway := dial(cluster.Machine(t, trust.Gateway).DialOptions(trust.Chunkserver)...)
	var methods []string
	for _, service := range []grpc.ServiceDesc{
		raftv1.Raft_ServiceDesc, chunkv1.Versions_ServiceDesc, chunkv1.Presence_ServiceDesc, chunkv1.Scrub_ServiceDesc,
	} {
		for _, m := range service.Methods {
			methods = append(methods, "/"+service.ServiceName+"/"+m.MethodName)
		}
	}
	for _, method := range methods {
		if code := callWithoutBody(t, stranger, method); code != codes.Unauthenticated {
			t.Fatalf("%s without a certificate: %v", method, code)
		}
		if code := callWithoutBody(t, gateway, method); code != codes.PermissionDenied {
			t.Fatalf("%s by a gateway: %v", method, code)
		}
	}
	if code := callWithoutBody(t, gateway, "/ashlar.chunk.v1.Versions/OfALaterRelease"); code != codes.Unimplemented {
		t.Errorf("an unknown method: %v", code)
	}
}

// TestSilentCallerIsDropped: the server ends the calls of a peer that is gone, but not those that wait out a short outage.
func TestSilentCallerIsDropped(t *testing.T) {
	for outage, open := range map[time.Duration]bool{3 * time.Second: true, 10 * time.Second: false} {
		simnet.Test(t, func(t *testing.T) {
			const address = "10.0.0.1:7000"
			node := simnet.Current().NewNode("10.0.0.1", 7000)
			lis, err := network.Listen(address)
			if err != nil {
				t.Fatal(err)
			}
			server := newGRPCServer(nil)
			go server.Serve(lis) //nolint:errcheck // it ends with the test
			defer server.Stop()
			dial := func(ctx context.Context, to string) (net.Conn, error) { return network.Dial(ctx, &net.Dialer{}, to) }
			conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn.Connect()
			time.Sleep(1900 * time.Millisecond) // the first ping is about to be lost

			node.Port().SetDown(true)
			time.Sleep(outage)
			node.Port().SetDown(false)
			time.Sleep(30 * time.Second)
			if state := conn.GetState(); (state == connectivity.Ready) != open {
				t.Errorf("after an outage of %v, the connection is %v", outage, state)
			}
		})
	}
}

// TestCallsAreBounded: a caller with the right cannot send large messages, or make any number of calls at a time.
func TestCallsAreBounded(t *testing.T) {
	cluster, dial := serveClosed(t)
	conn := dial(cluster.Machine(t, trust.Chunkserver).DialOptions(trust.Chunkserver)...)
	peer := raftv1.NewRaftClient(conn)
	begin := func(ctx context.Context) error { // a call whose request never follows
		_, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, raftv1.Raft_ReadBlocks_FullMethodName)
		return err
	}
	for size, want := range map[int]codes.Code{512 << 10: codes.FailedPrecondition, 2 << 20: codes.ResourceExhausted} {
		if _, err := peer.ReadBlocks(t.Context(), &raftv1.ReadBlocksRequest{Cluster: make([]byte, size)}); status.Code(err) != want {
			t.Errorf("a request of %d bytes: %v, want %v", size, status.Code(err), want)
		}
	}
	for range 128 {
		if err := begin(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := begin(ctx); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("a call above the limit does not wait: %v", err)
	}
}
