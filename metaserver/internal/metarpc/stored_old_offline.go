package metarpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/level"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// OfflineUpgrade raises a cluster that is below level.Oldest, at which no term can begin.
type OfflineUpgrade interface {
	// Needed reports whether the cluster is below level.Oldest.
	Needed() bool
	// OldDaemonCalled notes a call from a daemon that does not support level.Oldest.
	OldDaemonCalled(daemon string)
	// Finish tries to raise the level. Its caller repeats it until a metaserver is active.
	Finish(ctx context.Context) error
}

// FinishOfflineUpgrade responds in a term, so the level has been raised by now.
func (a *adminServer) FinishOfflineUpgrade(ctx context.Context, _ *metav1.FinishUpgradeRequest) (*metav1.UpgradeStatusReply, error) {
	if err := a.s.awaitReports(ctx, a.s.o.Identity.Now(), func() bool { return !a.s.view(ctx).Young() }); err != nil {
		return nil, err
	}
	return a.UpgradeStatus(ctx, nil)
}

// readsWhileTooOld reports whether a request is needed outside a term, because the cluster is below level.Oldest.
func (s *Server) readsWhileTooOld(ctx context.Context, method string, empty any) bool {
	if s.o.OfflineUpgrade == nil || !s.o.OfflineUpgrade.Needed() {
		return false
	}
	sure, err := admitToStandby(ctx, s.o.Identity, method, empty)
	return err == nil && (sure || method == metav1.Admin_FinishOfflineUpgrade_FullMethodName)
}

// serveTooOld looks at a call outside a term. It returns nil if the caller gets the standby's usual response, after which it
// tries again.
func (s *Server) serveTooOld(ctx context.Context, method string, request any) error {
	if !s.readsWhileTooOld(ctx, method, request) {
		return nil
	}
	upgrade := s.o.OfflineUpgrade
	if role, supported := reportedLevel(request); role != "" && supported < uint32(level.Oldest) {
		upgrade.OldDaemonCalled("a " + role + " on " + trust.CallerOf(ctx).Address)
	}
	if method != metav1.Admin_FinishOfflineUpgrade_FullMethodName {
		return nil
	}

	if err := authorize(ctx, s.o.Identity, nil, method, request); err != nil {
		return err
	}
	err := upgrade.Finish(ctx)
	if refusal, ok := errors.AsType[*apierr.Error](err); ok {
		return rejection(refusal)
	}
	if err != nil {
		return status.Errorf(codes.Unavailable, "raising the feature level: %v", err)
	}
	return nil
}

// reportedLevel returns the newest level that a daemon on the data path reports in a request. role is empty for other requests.
func reportedLevel(request any) (role string, supported uint32) {
	switch r := request.(type) {
	case *metav1.RegisterChunkserverRequest:
		return "chunkserver", r.GetLevel()
	case *metav1.ChunkserverHeartbeatRequest:
		return "chunkserver", r.GetLevel()
	case *metav1.RegisterGatewayRequest:
		return "gateway", r.GetLevel()
	case *metav1.GatewayHeartbeatRequest:
		if !r.GetLeaving() { // the last heartbeat has no level
			return "gateway", r.GetLevel()
		}
	}
	return "", 0
}
