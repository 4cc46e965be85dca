package metarpc

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Limits of a unary request. Calls that only daemons make have the limit of the gRPC server.
const (
	// anonymousBytesMax bounds a request that needs no credentials, such as a sign-in.
	anonymousBytesMax = 16 << 10
	// userBytesMax bounds a request of a user. The largest is WriteImport, with 4 MiB of data.
	userBytesMax = 8 << 20
	// fieldsMax bounds the fields and list elements of both kinds. An empty element takes 2 bytes on the wire, and
	// about 100 once it is decoded.
	fieldsMax = 4096
)

// guarded registers services whose unary calls authenticate the caller before they read the request. gRPC itself
// decodes a request before it runs the unary interceptor. The stream interceptor runs before the first read.
type guarded struct {
	s *Server
	g *grpc.Server
}

// RegisterService implements grpc.ServiceRegistrar.
func (r guarded) RegisterService(desc *grpc.ServiceDesc, impl any) {
	service := *desc
	service.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		method := "/" + desc.ServiceName + "/" + m.MethodName
		service.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error, next grpc.UnaryServerInterceptor) (any, error) {
			ctx = r.s.markLoopback(ctx, method)
			return m.Handler(srv, ctx, func(request any) error { return r.s.receive(ctx, method, request, decode) }, next)
		}
	}
	r.g.RegisterService(&service, impl)
}

// receive reads the request of a unary call if the caller may call the method. decode is gRPC's own decoder.
func (s *Server) receive(ctx context.Context, method string, request any, decode func(any) error) error {
	if err := s.screen(ctx, method, request); err != nil {
		return err
	}
	switch right := trust.Method(method, request); {
	case right.BySecret:
		return readRequest(ctx, request, anonymousBytesMax)
	case right.Least > trust.NoRank:
		return readRequest(ctx, request, userBytesMax)
	}
	return decode(request)
}

// screen authorizes a call by its headers alone. An empty request needs the lowest permission of its method, so Unary
// checks the caller again. The call leaves the term before the request is read, because the read waits for the caller.
func (s *Server) screen(ctx context.Context, method string, empty any) error {
	if err := checkProtocol(ctx); err != nil {
		return err
	}
	t := s.enterFor(method)
	if t == nil && s.readsWhileTooOld(ctx, method, empty) {
		return nil
	}
	if t == nil {
		return s.standbyError(ctx, method, empty)
	}
	defer t.calls.Done()
	return authorize(ctx, s.o.Identity, t.Credentials, method, empty)
}

// messageReader is the part of gRPC's transport stream that reads messages. gRPC has one size limit for all methods
// of a server, so a lower one has to be applied here.
type messageReader interface {
	ReadMessageHeader([]byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// readRequest reads and decodes the request of a unary call. It rejects one above limit bytes by its length prefix.
func readRequest(ctx context.Context, request any, limit int) error {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(messageReader)
	if !ok {
		return status.Error(codes.Internal, "this build has a version of gRPC whose requests the metaserver cannot read")
	}
	var prefix [5]byte // the flag "compressed", and the length
	if err := stream.ReadMessageHeader(prefix[:]); err != nil {
		return unreadable(ctx, err)
	}
	length := binary.BigEndian.Uint32(prefix[1:])
	if int64(length) > int64(limit) {
		return tooLarge(limit)
	}
	data, err := stream.Read(int(length))
	if err != nil {
		return unreadable(ctx, err)
	}
	defer data.Free()
	var body []byte
	if prefix[0] == 0 {
		body = data.Materialize()
	} else if body, err = decompress(stream.RecvCompress(), data, limit+1); err != nil {
		return unreadable(ctx, err)
	}
	switch {
	case len(body) > limit:
		return tooLarge(limit)
	case tooManyFields(body):
		return status.Errorf(codes.ResourceExhausted, "the request has more than %d fields and list elements: send a shorter list", fieldsMax)
	}
	if err := proto.Unmarshal(body, request.(proto.Message)); err != nil {
		return unreadable(ctx, err)
	}
	return nil
}

// decompress returns the first limit bytes of a compressed message.
func decompress(name string, data mem.BufferSlice, limit int) ([]byte, error) {
	compressor := encoding.GetCompressor(name)
	if compressor == nil {
		return nil, errNoEncoding
	}
	in := data.Reader()
	defer in.Close() //nolint:errcheck // it only releases buffers
	r, err := compressor.Decompress(in)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, int64(limit)))
}

var errNoEncoding = errors.New("it is compressed, and the header grpc-encoding names no compression")

// tooManyFields reports whether an encoded message has more than fieldsMax fields. It looks at the top level only:
// the requests of users have no deeper lists of messages or strings.
func tooManyFields(message []byte) bool {
	for range fieldsMax {
		_, _, n := protowire.ConsumeField(message)
		if n < 0 { // the end, or corruption that the decoder reports
			return false
		}
		message = message[n:]
	}
	return len(message) > 0
}

func tooLarge(limit int) error {
	return status.Errorf(codes.ResourceExhausted, "the request is too large: this call takes at most %d KiB", limit>>10)
}

func unreadable(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	return status.Errorf(codes.InvalidArgument, "the request cannot be read: %v", err)
}
