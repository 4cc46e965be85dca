package adminapi

import (
	"context"
	"encoding/json"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/changed"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const asJSON, asProto = "application/json", "application/proto"

// codec is an encoding of requests and responses.
type codec struct {
	decode func([]byte, proto.Message) error
	encode func(proto.Message) ([]byte, error)
	values func([]byte, protoreflect.MessageDescriptor) int
}

// codecs has the codec for each content type. JSON with an unknown field is refused: if a misspelled chapSecret were
// ignored, the call would succeed and do something else.
var codecs = map[string]codec{
	asJSON:  {protojson.Unmarshal, protojson.Marshal, jsonValues},
	asProto: {proto.Unmarshal, proto.Marshal, protoValues},
}

// Services are the services that the HTTP API forwards.
var Services = []string{"ashlar.meta.v1.Admin", "ashlar.meta.v1.Trust", "ashlar.chunk.v1.Scrub"}

// ErrorBody is the body of a response whose status is not 200.
type ErrorBody struct {
	Code    string       `json:"code"`
	Message string       `json:"message"`
	Advice  []adviceBody `json:"advice,omitempty"`
}

// NewErrorBody returns the body for a code and a message, with the advice in the error of a call.
func NewErrorBody(code codes.Code, message string, err error) ErrorBody {
	return ErrorBody{httpErrors[code].name, message, adviceOf(err)}
}

// httpErrors maps each gRPC code to its Connect name and HTTP status.
var httpErrors = map[codes.Code]struct {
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

// HTTPStatus returns the HTTP status for the error of a call.
func HTTPStatus(err error) int {
	if f, ok := httpErrors[status.Code(err)]; ok {
		return f.status
	}
	return http.StatusInternalServerError
}

// ConnectFunc returns the context and the metaserver connection for a caller. secret is the secret of the caller's
// token, or "" if there is none.
type ConnectFunc func(ctx context.Context, secret string) (context.Context, grpc.ClientConnInterface, error)

// WriteError sends the error of a call.
func WriteError(w http.ResponseWriter, err error) { writeErrorWith(w, HTTPStatus(err), err) }

func writeErrorWith(w http.ResponseWriter, httpStatus int, err error) {
	st := status.Convert(err)
	w.Header().Set("Content-Type", asJSON)
	w.WriteHeader(httpStatus)
	_ = json.NewEncoder(w).Encode(NewErrorBody(st.Code(), st.Message(), err)) // fails only if the caller is gone
}

type server struct {
	connect ConnectFunc
	// budget has dataMax bytes.
	budget *semaphore.Weighted
}

// NewHandler returns the handler for the paths below the Services.
func NewHandler(connect ConnectFunc) http.Handler {
	return &server{connect: connect, budget: semaphore.NewWeighted(dataMax)}
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m, err := methodOf(r.URL.Path)
	if err != nil {
		WriteError(w, err)
		return
	}
	form, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	c, known := codecs[form]
	if !known {
		w.Header().Set("Accept-Post", asJSON+", "+asProto)
		writeErrorWith(w, http.StatusUnsupportedMediaType, status.Errorf(codes.InvalidArgument, "send the header Content-Type: %s or %s", asJSON, asProto))
		return
	}
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		w.Header().Set("Accept-Encoding", "identity")
		WriteError(w, status.Errorf(codes.Unimplemented, "Content-Encoding %.30q is not supported, only identity: send the request uncompressed", encoding))
		return
	}
	reply, err := s.forward(w, r, m, c)
	if err != nil {
		WriteError(w, err)
		return
	}
	w.Header().Set("Content-Type", form)
	w.Header().Set("Content-Length", strconv.Itoa(len(reply))) // or an HTTP/1.0 proxy would treat a truncated response as complete
	_, _ = w.Write(reply)
}

// methodOf returns the method at a path, if users may call it.
func methodOf(path string) (protoreflect.MethodDescriptor, error) {
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(path, "/"), "/", ".")))
	m, ok := d.(protoreflect.MethodDescriptor)
	if right := trust.Method(path, nil); !ok || right == nil || right.Least == trust.NoRank || m.IsStreamingClient() || m.IsStreamingServer() {
		return nil, status.Errorf(codes.Unimplemented, "the console does not serve %.100q: see api/meta/v1 for the methods; streams require a direct connection to a metaserver", path)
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

// authenticate has a metaserver authenticate the caller, and returns the connection for the call. It does not read the body.
func (s *server) authenticate(r *http.Request) (context.Context, grpc.ClientConnInterface, error) {
	secret, err := secretOf(r)
	if err != nil {
		return nil, nil, err
	}
	ctx, conn, err := s.connect(r.Context(), secret)
	if err != nil {
		return nil, nil, err
	}
	method := path.Base(r.URL.Path)
	user, err := metav1.NewTrustClient(conn).ShowCaller(ctx, &metav1.ShowCallerRequest{})
	if st := status.Convert(err); err != nil {
		return nil, nil, status.Error(st.Code(), strings.Replace(st.Message(), "ShowCaller", method, 1))
	}
	// The metaserver checks the role on every call. This check only keeps unauthorized callers from using the data
	// budget.
	right := trust.Method(r.URL.Path, nil)
	if rank, err := trust.ParseRank(user.GetRole()); err == nil && rank < right.Least && dataOf(r) > 0 {
		return nil, nil, status.Errorf(codes.PermissionDenied, "%s is for %v, but this token has the role %v", method, right, rank)
	}
	return ctx, conn, nil
}

// forward forwards a call to the metaservers and returns the encoded response.
func (s *server) forward(w http.ResponseWriter, r *http.Request, m protoreflect.MethodDescriptor, c codec) ([]byte, error) {
	ctx, conn, err := s.authenticate(r)
	if err != nil {
		return nil, err
	}
	if n := dataOf(r); n > 0 {
		if err := reserve(ctx, s.budget, n); err != nil {
			return nil, err
		}
		defer s.budget.Release(n)
	}
	body, err := readBody(w, r)
	if err != nil {
		return nil, err
	}
	if c.values(body, m.Input()) > valuesMax {
		return nil, status.Error(codes.ResourceExhausted, "the request has too many fields and list entries: see api/meta/v1 for the limits")
	}
	request := dynamicpb.NewMessage(m.Input())
	if len(body) > 0 {
		if err := c.decode(body, request); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "the request is not a valid %s: %.300s", m.Input().Name(), err)
		}
	}
	if name := r.Header.Get(metaclient.RequestKey); name != "" { // makes retries idempotent
		ctx = metadata.AppendToOutgoingContext(ctx, metaclient.RequestKey, name)
	}
	output, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName()) // generated types take less memory
	if err != nil {
		return nil, err
	}
	reply := output.New().Interface()
	ctx, tracker := changed.Track(ctx)
	if err := conn.Invoke(ctx, r.URL.Path, request, reply); err != nil {
		return nil, err
	}
	for _, v := range tracker.Values() {
		w.Header().Set(changed.Key, v)
	}
	return c.encode(reply)
}
