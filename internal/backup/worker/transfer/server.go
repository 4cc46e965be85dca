// Package transfer moves the data of exports and imports through a worker. It has both ends of api/worker/v1.
//
//	client ── Admin.OpenTransfer ──► metaserver ◄── Node.ResolveTransfer, every 2 s ── worker
//	   └───────────────────────────── ticket, data ─────────────────────────────────────┴──► chunkservers
//
// Invariants:
//
//  1. A worker serves a call only if the active metaserver has accepted its ticket within the last 2 s.
//  2. A worker never receives a user's token.
//  3. A worker keeps nothing that a transfer needs. The client can repeat any call at another worker or the metaserver.
//  4. A client that has stalled does not keep the memory for calls from others.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/direct"
	"github.com/ashlar-storage/ashlar/internal/backup/volumeio/replicas"
	"github.com/ashlar-storage/ashlar/internal/base/bulkcodec"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// rangesMax is the number of ranges in one call, and rangesAhead how many of them are read or written concurrently.
	rangesMax, rangesAhead = 256, 16
	// messageMax bounds a message, in bytes.
	messageMax = volumeio.TransferMax + 64<<10
	// callsMax is the number of calls that are served concurrently. Each takes up to twice volumeio.TransferMax of memory.
	callsMax = 12
	// streamsMax is the number of calls on one connection, which has all fetches of a gateway. Each can send streamWindow bytes before it is served.
	streamsMax, streamWindow = 128, 128 << 10
	// connectionWindow and bufferSize are the flow-control window and the buffers of a connection, in bytes.
	connectionWindow, bufferSize = 16 << 20, 256 << 10
	// A connection is closed if it is silent for pingEvery, and then does not respond to a ping within pingTimeout.
	pingEvery, pingTimeout = 10 * time.Second, 5 * time.Second
)

// Options configure a Server.
type Options struct {
	// Identity is nil in an open cluster.
	Identity *trust.Identity
	// Resolve calls Node.ResolveTransfer.
	Resolve func(context.Context, *metav1.ResolveTransferRequest) (*metav1.ResolveTransferReply, error)
	// Snapshot and Destination give access to the chunkservers.
	Snapshot    func(*metav1.VolumeVersion) (volumeio.Snapshot, error)
	Destination func(*metav1.VolumeVersion, *metav1.WriteGrant) (volumeio.Destination, error)
}

// Server is the worker's end.
type Server struct {
	workerv1.UnimplementedTransferServer
	sessions *sessions
	slots    *slots
	buffers  bulkcodec.Pool
}

// New returns a Server.
func New(o Options) *Server {
	return &Server{sessions: newSessions(o), slots: newSlots()}
}

// GRPC returns a new gRPC server with the service. Its Stop waits for the calls. The caller may add unary services for machines.
func (s *Server) GRPC() *grpc.Server {
	g := grpc.NewServer(s.sessions.o.Identity.ServerOption(), grpc.ForceServerCodecV2(bulkcodec.Codec{}), grpc.WaitForHandlers(true),
		grpc.MaxRecvMsgSize(messageMax), grpc.MaxHeaderListSize(16<<10), grpc.MaxConcurrentStreams(streamsMax),
		grpc.InitialWindowSize(streamWindow), grpc.InitialConnWindowSize(connectionWindow),
		grpc.ReadBufferSize(bufferSize), grpc.WriteBufferSize(bufferSize),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingEvery, Timeout: pingTimeout, MaxConnectionIdle: time.Minute}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: pingEvery / 2, PermitWithoutStream: true}),
		grpc.StreamInterceptor(s.admit), grpc.InTapHandle(s.authorize))
	workerv1.RegisterTransferServer(g, s)
	return g
}

// Active returns the number of exports and imports in progress.
func (s *Server) Active() int { return s.sessions.active() }

// authorize checks the right of a caller before its request is read, so that a stranger takes no memory.
func (s *Server) authorize(ctx context.Context, call *tap.Info) (context.Context, error) {
	name := call.FullMethodName
	return ctx, s.sessions.o.Identity.Check(&trust.Claim{Caller: trust.CallerOf(ctx), Subject: fmt.Sprintf("%.63s", path.Base(name)), Right: trust.Method(name, nil)})
}

// admit checks the ticket of a call, and waits until there is memory for it.
func (s *Server) admit(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	ctx := stream.Context()
	if _, err := s.sessions.find(ctx, nil); err != nil {
		return err
	}
	if err := s.slots.take(ctx); err != nil {
		return status.FromContextError(err).Err()
	}
	defer s.slots.release()
	return next(srv, watchedStream{stream, s.slots})
}

// Read implements workerv1.TransferServer.
func (s *Server) Read(q *workerv1.ReadRequest, stream grpc.ServerStreamingServer[workerv1.ReadReply]) error {
	se, err := s.sessions.find(stream.Context(), nil)
	if err != nil {
		return err
	}
	if se.snapshot == nil {
		return status.Error(codes.Unauthenticated, "the ticket is for an import")
	}
	total, err := checkRanges(q.GetRanges(), se.size)
	if err != nil {
		return err
	}
	data := s.buffers.Get(total)
	crcs := make([]uint32, total/layout.BlockSize)
	if err := eachRange(stream.Context(), q.GetRanges(), *data, crcs, se.snapshot.Read); err != nil {
		s.buffers.Put(data)
		return statusOf(err)
	}
	if err := stream.SendMsg(&bulkcodec.Out{Data: mem.BufferSlice{mem.NewBuffer(data, &s.buffers)}}); err != nil {
		return err
	}
	return stream.Send(&workerv1.ReadReply{Crcs: crcs}) // it waits until the data has been sent
}

// Write implements workerv1.TransferServer.
func (s *Server) Write(stream grpc.ClientStreamingServer[workerv1.WriteRequest, workerv1.WriteReply]) error {
	ctx := stream.Context()
	q := &workerv1.WriteRequest{}
	data := s.buffers.Get(volumeio.TransferMax)
	defer s.buffers.Put(data)
	in := &bulkcodec.In{Data: *data, Rest: q}
	if err := stream.RecvMsg(in); err != nil {
		return err
	}
	se, err := s.sessions.find(ctx, nil)
	if err != nil {
		return err
	}
	if se.destination == nil {
		return status.Error(codes.Unauthenticated, "the ticket is for an export")
	}
	total, err := checkRanges(q.GetRanges(), se.size)
	if err != nil {
		return err
	}
	if total != len(in.Data) || total != len(q.GetCrcs())*layout.BlockSize {
		return status.Errorf(codes.InvalidArgument, "the ranges have %d bytes, but there are %d bytes of data and %d checksums", total, len(in.Data), len(q.GetCrcs()))
	}
	err = eachRange(ctx, q.GetRanges(), in.Data, q.GetCrcs(), se.destination.Write)
	if errors.Is(err, volumeio.ErrFenced) { // a later grant has the same initiator id, or the import has ended
		if se, err = s.sessions.find(ctx, se.destination); err != nil {
			return err
		}
		err = eachRange(ctx, q.GetRanges(), in.Data, q.GetCrcs(), se.destination.Write)
	}
	if err != nil {
		return statusOf(err)
	}
	return stream.SendAndClose(&workerv1.WriteReply{})
}

// checkRanges returns the total length of the ranges of a call to a volume of the given size.
func checkRanges(ranges []*workerv1.Range, size int64) (total int, err error) {
	end := uint64(replicas.WholeBlocks(size))
	for i, r := range ranges {
		offset, length := r.GetOffset(), r.GetLength()
		if i >= rangesMax || (offset|length)%layout.BlockSize != 0 || length > uint64(volumeio.TransferMax-total) || offset > end || length > end-offset {
			return 0, status.Errorf(codes.InvalidArgument, "cannot transfer %d bytes at offset %d: specify at most %d ranges of whole blocks within the volume, "+
				"and at most %d bytes in total", length, offset, rangesMax, volumeio.TransferMax)
		}
		total += int(length)
	}
	return total, nil
}

// eachRange calls f concurrently for the ranges, each with its part of data and crcs.
func eachRange(ctx context.Context, ranges []*workerv1.Range, data []byte, crcs []uint32, f func(context.Context, int64, []byte, []uint32) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(rangesAhead)
	for _, r := range ranges {
		part := data[:r.GetLength()]
		sums := crcs[:r.GetLength()/layout.BlockSize]
		data = data[len(part):]
		crcs = crcs[len(sums):]
		g.Go(func() error { return f(ctx, int64(r.GetOffset()), part, sums) })
	}
	return g.Wait()
}

// statusOf returns the status for an error of the chunkservers.
func statusOf(err error) error {
	if errors.Is(err, direct.ErrNoSpace) {
		return status.Error(codes.Aborted, err.Error())
	}
	return status.Error(codes.FailedPrecondition, err.Error())
}
