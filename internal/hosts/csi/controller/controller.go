// Package controller implements the Controller, GroupController and SnapshotMetadata services of CSI on the admin API.
// It keeps no state: names and labels in the cluster say how far an interrupted call got. ../DESIGN.md has the
// invariants.
package controller

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	// callMax bounds a call, or one step of a stream.
	callMax = time.Minute
	// replyMargin is how long before its caller's deadline a call gives up, at most.
	replyMargin = time.Second
)

// Users is the part of metav1.TrustClient that the controller uses.
type Users interface {
	ShowCaller(context.Context, *metav1.ShowCallerRequest, ...grpc.CallOption) (*metav1.User, error)
}

// Options configure a Server.
type Options struct {
	// Admin and Users must retry a call until its context is done, as those of package metaclient do.
	Admin metav1.AdminClient
	Users Users
	// Prefix is the start of the name of each new volume. Empty selects the prefix of the caller's user.
	Prefix string
	// ParseLimit parses the parameters of a volume's I/O limit. An empty one is absent from the result.
	ParseLimit func(iops, bandwidth, burst, weight string) (*metav1.LimitVolumeRequest, error)
	Log        *zap.Logger
}

// Server implements the three services.
type Server struct {
	csi.UnimplementedControllerServer
	csi.UnimplementedGroupControllerServer
	csi.UnimplementedSnapshotMetadataServer

	o     Options
	admin metav1.AdminClient
	// known is nil until the cluster has responded for the first time.
	known atomic.Pointer[owner]
	mu    struct {
		sync.Mutex
		// busy has the subjects of the calls in progress.
		busy map[string]bool
	}
}

// New returns a Server. It does not contact the cluster.
func New(o Options) *Server {
	s := &Server{o: o, admin: o.Admin}
	s.mu.busy = map[string]bool{}
	return s
}

// owner returns the driver's identity in the cluster.
func (s *Server) owner(ctx context.Context) (owner, error) {
	if o := s.known.Load(); o != nil {
		return *o, nil
	}
	user, err := s.o.Users.ShowCaller(ctx, &metav1.ShowCallerRequest{})
	if err != nil {
		return "", fromAPI(err)
	}
	prefix := s.o.Prefix
	if prefix == "" {
		prefix = user.GetPrefix()
	}
	if !strings.HasPrefix(prefix, user.GetPrefix()) {
		return "", status.Errorf(codes.PermissionDenied, "user %s is limited to the prefix %q, but the driver's prefix is %q: remove --prefix",
			user.GetName(), user.GetPrefix(), prefix)
	}
	if err := CheckPrefix(prefix); err != nil {
		return "", status.Error(codes.FailedPrecondition, err.Error())
	}
	s.known.Store(new(owner(prefix)))
	return owner(prefix), nil
}

// call is one CSI call in progress.
type call struct {
	*Server
	owner
}

// begin starts a call, which excludes others with one of the same subjects. Call end when it is over.
//
// The returned context ignores the caller's cancellation. An abandoned request could still take effect in the cluster,
// after the next call for the same subject.
func (s *Server) begin(caller context.Context, subjects ...string) (ctx context.Context, c call, end func(), err error) {
	if err := s.acquire(subjects); err != nil {
		return nil, c, nil, err
	}
	limit := callMax
	if deadline, ok := caller.Deadline(); ok {
		left := time.Until(deadline)
		limit = min(limit, left-min(left/10, replyMargin))
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(caller), limit)
	end = func() {
		cancel()
		s.release(subjects)
	}
	o, err := s.owner(ctx)
	if err != nil {
		end()
		return nil, c, nil, err
	}
	return ctx, call{s, o}, end, nil
}

func volumeSubject(id string) string     { return "volume " + id }
func snapshotSubject(name string) string { return "snapshot " + name }

func (s *Server) acquire(subjects []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(subjects, func(subject string) bool { return s.mu.busy[subject] }); i >= 0 {
		return status.Errorf(codes.Aborted, "another call for %s is in progress", subjects[i])
	}
	for _, subject := range subjects {
		s.mu.busy[subject] = true
	}
	return nil
}

func (s *Server) release(subjects []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, subject := range subjects {
		delete(s.mu.busy, subject)
	}
}

// ControllerGetCapabilities implements csi.ControllerServer.
func (*Server) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	out := &csi.ControllerGetCapabilitiesResponse{}
	for _, t := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES,
		csi.ControllerServiceCapability_RPC_GET_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		csi.ControllerServiceCapability_RPC_GET_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		csi.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH,
	} {
		out.Capabilities = append(out.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}},
		})
	}
	return out, nil
}
