package metarpc

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/changed"
	"github.com/ashlar-storage/ashlar/metaserver/internal/addresses"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdclient"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/fills"
	"github.com/ashlar-storage/ashlar/metaserver/internal/health"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/jobs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/maintenance"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metabackup"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/notify"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/recovery"
	"github.com/ashlar-storage/ashlar/metaserver/internal/restores"
	"github.com/ashlar-storage/ashlar/metaserver/internal/sealkey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/metaserver/internal/upgrade"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/recordcopy"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The keys of a call's metadata; storage/metaclient sends them.
const (
	protocolKey = "ashlar-protocol"
	requestKey  = "ashlar-request"
	// metaserversKey lists the metaservers in the trailer of a response.
	metaserversKey = "ashlar-metaservers"
	// levelKey has the feature level in the trailer of a response.
	levelKey = "ashlar-level"
	// protocol is the protocol version of this metaserver. A newer caller that still supports it sends this number.
	protocol = "1"
	// requestMax bounds the request's name in bytes.
	requestMax = 64
)

// Term is the state of the metaserver while it is active, from its election to the end of its term.
type Term struct {
	Topology *topology.Topology
	Catalog  *catalog.Catalog
	// Credentials holds the machines and users.
	Credentials *auth.Credentials
	// SealKeys holds the seal key, and replaces it.
	SealKeys *sealkey.Keys
	// Inventory holds the machines' reports and the hosts' paths.
	Inventory *inventory.Inventory
	// Maintenance holds the planned work on machines.
	Maintenance *maintenance.Controller
	// VolumeBackups holds the backups of volumes.
	VolumeBackups *backups.Backups
	// Restores runs the restores of volumes, and the standbys.
	Restores *restores.Manager
	// Fills runs the fills of volumes.
	Fills *fills.Manager
	// Recoverer recreates a lost cluster in this one.
	Recoverer *recovery.Recoverer
	// Jobs holds the repositories, the workers and their jobs.
	Jobs *jobs.Engine
	// Upgrades runs rolling upgrades.
	Upgrades *upgrade.Controller
	// EtcdMembers manages the built-in etcd. It may be nil.
	EtcdMembers *etcdmembers.Controller
	Audit       *metastore.Audit
	History     *metabackup.History
	Exports     *Exports
	// Events is the cluster's history. A nil one records nothing.
	Events *events.Log
	// Notifier holds the notification channels. It may be nil.
	Notifier *notify.Notifier
	// Addresses are handed to callers. It may be nil.
	Addresses *addresses.List
	// Replicas reads snapshots from chunkservers, and Counter counts their space.
	Replicas *snapshots.Replicas
	Counter  *snapshots.SpaceCounter
	// forecasts is kept up to date by Forecast.
	forecasts clusterview.Forecasts
	oversized health.OversizedPools
	sessions  sessionTable
	// Valid reports whether the term is certain not to have ended. It may be false for a while and then true again.
	Valid func() bool
	// End ends the term.
	End func()
	// Attempt is metastore.Store.Attempt. Applied reports whether a call has made its change, in this term or before.
	Attempt func(context.Context, metastore.Request) (in context.Context, id string, end func())
	Applied func(metastore.Request) bool
	// NameApplied is metastore.Store.NameApplied.
	NameApplied func(name string) bool
	// Ping waits for a response from etcd.
	Ping func(context.Context) error
	// Level is the cluster's feature level. RaiseLevel stores the newest one, after which the term has to end.
	Level      level.Level
	RaiseLevel func(context.Context) error
	// Unreachable returns the chunkservers that are up but unreachable, with the reason for each. It is nil if they are
	// not probed.
	Unreachable func() map[layout.ChunkserverID]string
	// EtcdProblem returns why etcd rejects changes, or "" if no reason is known.
	EtcdProblem func() string
	// Backup writes a backup of the metadata.
	Backup func(context.Context, io.Writer) (metabackup.Header, *metabackup.Writer, error)
}

// Options configure a Server.
type Options struct {
	// DevDir is the directory of "ashlar dev", or empty.
	DevDir string
	Log    *zap.Logger
	// Identity authenticates callers. It may be nil.
	Identity *trust.Identity
	// LoopbackCalls names calls of the service Admin that anonymous callers on loopback may make in a mixed cluster.
	LoopbackCalls []string
	// Version is the release of the metaserver.
	Version string
	// Address is the address at which others reach the metaserver.
	Address string
	// Candidates returns the metaservers that take part in the election, the active one first.
	Candidates func() []election.Candidate
	// Blocker returns why this metaserver cannot be active, or "" if it can. Blocked returns the other metaservers that
	// recently could not. Both may be nil.
	Blocker func() string
	Blocked func(context.Context) []clusterview.Blocked
	// MetadataLost returns the fields metadata_copy and metadata_lost of metav1.NotActive. It may be nil.
	MetadataLost func() (backup string, lost bool)
	// Outage describes a cluster without a quorum. It may be nil.
	Outage Outage
	// Etcd returns the etcd members and whether etcd is full. It may be nil.
	Etcd func() (members []etcdclient.MemberStatus, full bool)
	// EtcdWriteTime returns how long the latest writes to etcd took at least. It may be nil.
	EtcdWriteTime func() time.Duration
	// ClearEtcd returns the etcd members that are reached without TLS. It may be nil.
	ClearEtcd func() []string
	// ExternalEtcd returns the endpoints of etcd, unless it is the built-in one.
	ExternalEtcd func() []string
	// IndependentEtcd allows pools with two replicas with an etcd other than the built-in one.
	IndependentEtcd bool
	// OfflineUpgrade serves Admin.FinishOfflineUpgrade outside a term. It may be nil.
	OfflineUpgrade OfflineUpgrade
	// Restore serves Admin.Restore.
	Restore RestoreFunc
	// LatestBackup returns the newest backup file and its path, or false if there is none. It may be nil.
	LatestBackup func() (f recordcopy.File, path string, ok bool)
	// StartGrace is the time at the start of a term during which a missing heartbeat does not mean that a node is down.
	StartGrace time.Duration
}

// Server serves the Admin, Node, Trust and Scrub services.
type Server struct {
	o     Options
	admin *adminServer
	names topology.Resolver

	mu struct {
		sync.Mutex
		term *activeTerm
	}
}

// activeTerm is a term with its calls in flight.
type activeTerm struct {
	*Term
	ctx    context.Context
	cancel context.CancelFunc
	// calls counts the calls that use the term. End waits for them, so none may wait for its caller: see termStream.
	calls sync.WaitGroup

	stats   statsTable
	shares  *qos.Shares
	resets  *resets
	waiting callsInFlight
	keepers metabackup.Keepers
	tickets ticketTable
}

// termKey is the context key of a call's term.
type termKey struct{}

// New returns a server that rejects every call until Begin.
func New(o Options) *Server {
	if o.Blocker == nil {
		o.Blocker = func() string { return "" }
	}
	if o.LatestBackup == nil {
		o.LatestBackup = func() (recordcopy.File, string, bool) { return recordcopy.File{}, "", false }
	}
	if o.Etcd == nil {
		o.Etcd = func() ([]etcdclient.MemberStatus, bool) { return nil, false }
	}
	if o.EtcdWriteTime == nil {
		o.EtcdWriteTime = func() time.Duration { return 0 }
	}
	if o.ClearEtcd == nil {
		o.ClearEtcd = func() []string { return nil }
	}
	if o.Blocked == nil {
		o.Blocked = func(context.Context) []clusterview.Blocked { return nil }
	}
	s := &Server{o: o}
	s.admin = &adminServer{s: s}
	return s
}

// Register registers the services with a gRPC server, which must have the interceptors Unary and Stream.
func (s *Server) Register(server *grpc.Server) {
	g := guarded{s, server}
	metav1.RegisterAdminServer(g, s.admin)
	metav1.RegisterNodeServer(g, &nodeServer{s: s})
	metav1.RegisterTrustServer(g, &trustServer{s: s})
	chunkv1.RegisterScrubServer(g, &scrubServer{s: s})
}

// Begin starts serving calls in term t.
func (s *Server) Begin(t *Term) {
	ctx, cancel := context.WithCancel(context.Background())
	t.sessions.identity = s.o.Identity
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.term = &activeTerm{Term: t, ctx: ctx, cancel: cancel, resets: newResets(), shares: qos.NewShares(time.Now())}
}

// End ends the term: it rejects new calls, cancels those in flight and waits for them.
func (s *Server) End() {
	s.mu.Lock()
	t := s.mu.term
	s.mu.term = nil
	s.mu.Unlock()
	if t != nil {
		t.cancel()
		t.calls.Wait()
	}
}

// Active reports whether the server is serving calls.
func (s *Server) Active() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.term != nil && s.mu.term.Valid()
}

// enter adds a call to the current term and returns the term, or nil if there is no valid one.
func (s *Server) enter() *activeTerm { return s.enterFor("") }

// enterFor is enter for a unary call. A paused term takes heartbeats, although it does not respond to them. Otherwise it
// would count their senders as down when it resumes.
func (s *Server) enterFor(method string) *activeTerm {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.term == nil || !s.mu.term.Valid() && !isHeartbeat(method) {
		return nil
	}
	s.mu.term.calls.Add(1)
	return s.mu.term
}

// isHeartbeat reports whether a method shows that its caller is up.
func isHeartbeat(method string) bool {
	switch method {
	case metav1.Node_ChunkserverHeartbeat_FullMethodName, metav1.Node_GatewayHeartbeat_FullMethodName,
		metav1.Node_ReportWorker_FullMethodName, metav1.Trust_ReportMachine_FullMethodName, metav1.Trust_ReportDisks_FullMethodName:
		return true
	}
	return false
}

// Unary is the interceptor of unary calls.
func (s *Server) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := checkProtocol(ctx); err != nil {
		return nil, err
	}
	t := s.enterFor(info.FullMethod)
	if t == nil {
		if err := s.serveTooOld(ctx, info.FullMethod, req); err != nil {
			return nil, err
		}
		return nil, s.standbyError(ctx, info.FullMethod, req)
	}
	defer t.calls.Done()
	ctx, err := admit(ctx, s.o.Identity, t.Credentials, info.FullMethod, req)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.WithValue(ctx, termKey{}, t))
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	if isAdminMethod(info.FullMethod) {
		t.nameSubject(ctx, req)
		in, end, err := t.beginCall(ctx, info.FullMethod, req)
		if err != nil {
			return nil, err
		}
		defer end()
		if in, err = t.withExpectedVolumes(in); err != nil {
			return nil, s.toStatus(t, info.FullMethod, err)
		}
		ctx, end = t.withQuestions(in, info.FullMethod)
		defer end()
	}
	if info.FullMethod == metav1.Node_ShowReservations_FullMethodName { // a daemon asks this before it registers
		_ = grpc.SetTrailer(ctx, metadata.Pairs(levelKey, strconv.Itoa(int(t.Level)))) // it fails only if the caller is gone
	}
	var tracker *changed.Tracker
	if metastore.EntryOf(ctx) != nil { // a call without an audit entry changes nothing
		ctx, tracker = changed.Track(ctx)
		call, _ := ctx.Value(namedCallKey{}).(namedCall)
		tracker.Note(call.Name != "" && t.Applied(call.Request)) // what an earlier attempt has stored is no longer known
	}
	r, err := t.serveInScope(ctx, info.FullMethod, req, next)
	if err == nil {
		err = t.auditSecrets(ctx, r)
	}
	if err != nil {
		return nil, s.toStatus(t, info.FullMethod, err)
	}
	if !t.Valid() {
		// The term may have ended, so the data that was read may be stale. A change that was made persists: the caller
		// retries and finds it done.
		return nil, s.notActive()
	}
	_ = grpc.SetTrailer(ctx, metadata.MD{metaserversKey: t.listedMetaservers(), changed.Key: tracker.Values()}) // it fails only if the caller is gone
	return r, nil
}

// Stream is the interceptor of streams.
func (s *Server) Stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := checkProtocol(stream.Context()); err != nil {
		return err
	}
	if info.FullMethod == metav1.Admin_Restore_FullMethodName {
		return s.outsideTerm(srv, stream, info.FullMethod, next)
	}
	t := s.enter()
	if t == nil {
		return s.standbyError(stream.Context(), info.FullMethod, nil)
	}
	ctx, err := admit(stream.Context(), s.o.Identity, t.Credentials, info.FullMethod, nil)
	if err != nil {
		t.calls.Done()
		return err
	}
	ctx, cancel := context.WithCancel(context.WithValue(ctx, termKey{}, t))
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	in := &termStream{ServerStream: s.reauthorizing(stream, t.Credentials, info.FullMethod), ctx: ctx, s: s, t: t}
	defer in.leave()
	err = next(srv, in)
	if t.ctx.Err() != nil {
		return s.notActive()
	}
	if err != nil {
		return s.toStatus(t, info.FullMethod, err)
	}
	return nil
}

// termStream is a stream whose context is canceled when the term ends. Sending and receiving wait for the caller, which
// may hang, so the stream leaves the term for that time and fails if the term has ended meanwhile. Only the call's
// goroutine may use it.
type termStream struct {
	grpc.ServerStream
	ctx  context.Context
	s    *Server
	t    *activeTerm
	left bool
}

func (x *termStream) Context() context.Context { return x.ctx }

func (x *termStream) SendMsg(m any) error {
	x.leave()
	return cmp.Or(x.ServerStream.SendMsg(m), x.rejoin())
}

func (x *termStream) RecvMsg(m any) error {
	x.leave()
	return cmp.Or(x.ServerStream.RecvMsg(m), x.rejoin())
}

// leave ends the stream's use of the term.
func (x *termStream) leave() {
	if !x.left {
		x.left = true
		x.t.calls.Done()
	}
}

// rejoin adds the stream to the term again, unless the term has ended.
func (x *termStream) rejoin() error {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	if x.s.mu.term != x.t {
		return metastore.ErrFenced
	}
	x.left = false
	x.t.calls.Add(1)
	return nil
}

// termOf returns the term of a call; the interceptors put it into the context.
func termOf(ctx context.Context) *activeTerm { return ctx.Value(termKey{}).(*activeTerm) }

// checkProtocol rejects callers with another protocol version.
func checkProtocol(ctx context.Context) error {
	v := metadata.ValueFromIncomingContext(ctx, protocolKey)
	switch {
	case len(v) == 0:
		return status.Errorf(codes.FailedPrecondition, "the call does not carry the metadata %q: send %q", protocolKey, protocol)
	case v[0] != protocol:
		return status.Errorf(codes.FailedPrecondition, "the caller uses protocol %.20q, but this metaserver uses %q: run compatible versions", v[0], protocol)
	}
	return nil
}

// NotActive returns the error with which a standby responds.
func (s *Server) NotActive() error { return s.notActive() }

func (s *Server) notActive() error { return s.notActiveFor(s.standby(true)) }

// notActiveFor returns a standby's error, with the given detail.
func (s *Server) notActiveFor(detail *metav1.NotActive) error {
	if c := s.o.Candidates(); len(c) > 0 && c[0].Address != s.o.Address {
		detail.Active = c[0].Address
	}
	text := "this metaserver is not active, and knows of no active one"
	if detail.GetWhy() != "" {
		text = "this metaserver cannot be active: " + detail.GetWhy()
	}
	if detail.GetActive() != "" {
		text = "this metaserver is not active: use " + detail.GetActive()
	}
	st, err := status.New(codes.FailedPrecondition, text).WithDetails(detail)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return st.Err()
}

// toStatus turns an error into a gRPC status.
func (s *Server) toStatus(t *activeTerm, method string, err error) error {
	var r *apierr.Error
	var lost *metabackup.StaleError
	var refused *metastore.RefusedError
	switch {
	case errors.As(err, &r) && t.Valid(): // otherwise the rejection may be based on stale metadata
		return rejection(r)
	case errors.As(err, &lost):
		s.o.Log.Warn("stepping down", zap.Error(err))
		t.End()
		return s.notActive()
	case r != nil, errors.Is(err, metastore.ErrFenced):
		return s.notActive()
	case errors.Is(err, metastore.ErrAlreadyApplied):
		return status.Error(codes.Aborted, "the change was applied, but its result has since been removed")
	case errors.Is(err, rpctypes.ErrNoSpace): // gateways and chunkservers retry, as they do when etcd is down
		code := codes.Unavailable
		if isAdminMethod(method) {
			code = codes.ResourceExhausted
		}
		return status.Error(code, "etcd is full and refuses every change: see ashlar cluster status")
	case errors.As(err, &refused) && isAdminMethod(method):
		return status.Error(codes.ResourceExhausted, refused.Text)
	case errors.Is(err, metastore.ErrUnknown):
		return status.Error(codes.Unavailable, "etcd did not respond in time; the change may or may not have been applied")
	case t.ctx.Err() != nil:
		return s.notActive()
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	}
	if st, ok := status.FromError(err); ok {
		return st.Err()
	}
	s.o.Log.Error("call failed", zap.String("method", method), zap.Error(err))
	return status.Error(codes.Internal, err.Error())
}

// rejection turns an apierr.Error into a gRPC status, with its advice as details.
func rejection(e *apierr.Error) error {
	st := status.New(kindCode(e.Kind), e.Text)
	for _, a := range e.Advice {
		detailed, err := st.WithDetails(&metav1.Advice{Field: string(a.Field), Text: a.Text})
		if err == nil { // otherwise the message alone has to do
			st = detailed
		}
	}
	return st.Err()
}

// isAdminMethod reports whether a method belongs to a service for administrators.
func isAdminMethod(method string) bool {
	return strings.HasPrefix(method, "/"+metav1.Admin_ServiceDesc.ServiceName+"/") || strings.HasPrefix(method, "/"+metav1.Trust_ServiceDesc.ServiceName+"/")
}

func kindCode(k apierr.Kind) codes.Code {
	switch k {
	case apierr.Invalid:
		return codes.InvalidArgument
	case apierr.NotFound:
		return codes.NotFound
	case apierr.Exists:
		return codes.AlreadyExists
	case apierr.Precondition:
		return codes.FailedPrecondition
	case apierr.Reused: // clients need a code of its own, because the HTTP API carries no details
		return codes.OutOfRange
	case apierr.Denied:
		return codes.PermissionDenied
	case apierr.Exhausted:
		return codes.ResourceExhausted
	}
	return codes.Internal
}
