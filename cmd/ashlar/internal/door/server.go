// Package door carries the calls of administrators over HTTP, in the unary form of the Connect protocol.
//
//	POST /ashlar.meta.v1.Admin/METHOD      the request as application/json or application/proto
//	Authorization: Bearer TOKEN            the token of "ashlar user create"
//
// The answer has the same form, or a status other than 200 and {"code": …, "message": …}. Serve is the console's end, and
// Dial that of the command line. Streams and the calls of daemons do not pass.
package door

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// requestMax bounds a request, and answerMax an answer, in bytes.
	requestMax, answerMax = 8 << 20, 64 << 20
	asJSON, asProto       = "application/json", "application/proto"
)

// Services are the services that pass the door.
var Services = []string{"ashlar.meta.v1.Admin", "ashlar.meta.v1.Trust", "ashlar.chunk.v1.Scrub"}

// failure is the body of an answer that is not 200.
type failure struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// failures has the name and the status of HTTP for each code of gRPC.
var failures = map[codes.Code]struct {
	name   string
	status int
}{
	codes.Canceled: {"canceled", 499}, codes.Unknown: {"unknown", 500}, codes.InvalidArgument: {"invalid_argument", 400},
	codes.DeadlineExceeded: {"deadline_exceeded", 504}, codes.NotFound: {"not_found", 404}, codes.AlreadyExists: {"already_exists", 409},
	codes.PermissionDenied: {"permission_denied", 403}, codes.ResourceExhausted: {"resource_exhausted", 429},
	codes.FailedPrecondition: {"failed_precondition", 400}, codes.Aborted: {"aborted", 409}, codes.OutOfRange: {"out_of_range", 400},
	codes.Unimplemented: {"unimplemented", 501}, codes.Internal: {"internal", 500}, codes.Unavailable: {"unavailable", 503},
	codes.DataLoss: {"data_loss", 500}, codes.Unauthenticated: {"unauthenticated", 401},
}

// Status returns the status of HTTP for the error of a call.
func Status(err error) int {
	if f, ok := failures[status.Code(err)]; ok {
		return f.status
	}
	return http.StatusInternalServerError
}

// Connect returns the way to the metaservers for a caller. The secret of the token is empty without one.
type Connect func(ctx context.Context, secret string) (context.Context, grpc.ClientConnInterface, error)

// Serve returns the handler for the paths below the Services.
func Serve(connect Connect) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		form, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
		answer, err := pass(w, r, form, connect)
		if err != nil {
			st := status.Convert(err)
			w.Header().Set("Content-Type", asJSON)
			w.WriteHeader(Status(err))
			_ = json.NewEncoder(w).Encode(failure{failures[st.Code()].name, st.Message()}) // the caller is gone then
			return
		}
		w.Header().Set("Content-Type", form)
		_, _ = w.Write(answer)
	}
}

// methodOf returns the method at a path, if users may call it.
func methodOf(path string) (protoreflect.MethodDescriptor, error) {
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(path, "/"), "/", ".")))
	m, ok := d.(protoreflect.MethodDescriptor)
	if right := trust.Method(path, nil); !ok || right == nil || right.Least == trust.NoRank || m.IsStreamingClient() || m.IsStreamingServer() {
		return nil, status.Errorf(codes.Unimplemented, "the console does not serve %.100q: api/meta/v1 has the methods, and streams need the port of a metaserver", path)
	}
	return m, nil
}

// secretOf returns the secret in the token of a request.
func secretOf(r *http.Request) (string, error) {
	header := r.Header.Get("Authorization")
	if header == "" {
		return "", nil
	}
	_, text, _ := strings.Cut(header, " ")
	token, err := trust.ParseInvitation(text)
	if err != nil {
		return "", status.Errorf(codes.Unauthenticated, "send the header Authorization: Bearer TOKEN: %v", err)
	}
	return token.Secret, nil
}

func pass(w http.ResponseWriter, r *http.Request, form string, connect Connect) ([]byte, error) {
	m, err := methodOf(r.URL.Path)
	if err != nil {
		return nil, err
	}
	decode, encode := proto.Unmarshal, proto.Marshal
	switch form {
	case asJSON:
		decode, encode = protojson.Unmarshal, protojson.Marshal
	case asProto:
	default:
		return nil, status.Errorf(codes.InvalidArgument, "send the header Content-Type: %s or %s", asJSON, asProto)
	}
	secret, err := secretOf(r)
	if err != nil {
		return nil, err
	}
	ctx, conn, err := connect(r.Context(), secret)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, requestMax))
	if errors.As(err, new(*http.MaxBytesError)) {
		return nil, status.Errorf(codes.ResourceExhausted, "a request has at most %d MiB", requestMax>>20)
	}
	request, answer := dynamicpb.NewMessage(m.Input()), dynamicpb.NewMessage(m.Output())
	if err == nil && len(body) > 0 {
		err = decode(body, request)
	}
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, fmt.Sprintf("the request is no %s: %v", m.Input().Name(), err))
	}
	if name := r.Header.Get(metaclient.RequestKey); name != "" { // a repetition takes effect once
		ctx = metadata.AppendToOutgoingContext(ctx, metaclient.RequestKey, name)
	}
	if err := conn.Invoke(ctx, r.URL.Path, request, answer); err != nil {
		return nil, err
	}
	return encode(answer)
}
