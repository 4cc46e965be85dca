package chunkserver

import (
	"context"
	"path"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/tap"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/peernet"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// window is the flow-control window of gRPC streams and connections, in bytes. It is large and fixed so that
	// transfers never wait for a bandwidth estimate.
	window = 16 << 20
	// bufferSize is the size of each connection's read and write buffers, in bytes.
	bufferSize = 128 << 10
	// requestBytesMax limits a received message.
	requestBytesMax = 1 << 20
	// headerBytesMax bounds the headers of a call.
	headerBytesMax = 16 << 10
	// callsMax limits the concurrent calls on a connection. Further calls wait in the client.
	callsMax = 128
)

// newGRPCServer returns a gRPC server that authenticates each call by its headers, before it reads the request.
func newGRPCServer(id *trust.Identity) *grpc.Server {
	admit := func(ctx context.Context, call *tap.Info) (context.Context, error) {
		right := trust.Method(call.FullMethodName, nil)
		if right == nil {
			// gRPC responds with "unimplemented". The interceptors reject any method that is implemented but has no
			// permission entry.
			return ctx, nil
		}
		return ctx, id.Check(&trust.Claim{Caller: trust.CallerOf(ctx), Subject: path.Base(call.FullMethodName), Right: right})
	}
	return grpc.NewServer(append(id.Interceptors(), id.ServerOption(), grpc.InTapHandle(admit), grpc.ForceServerCodecV2(newServerCodec()),
		grpc.MaxRecvMsgSize(requestBytesMax), grpc.MaxSendMsgSize(peernet.MessageMax),
		grpc.MaxHeaderListSize(headerBytesMax), grpc.MaxConcurrentStreams(callsMax),
		grpc.InitialWindowSize(window), grpc.InitialConnWindowSize(window),
		grpc.WriteBufferSize(bufferSize), grpc.ReadBufferSize(bufferSize),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 2 * time.Second, Timeout: 4 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
	)...)
}
