package setup

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// TestRemovalNeedsTLS: a metaserver without a certificate denies every CheckJoin. A machine of a mixed cluster must not take
// that for its removal, after which it would delete its keys and its etcd member.
func TestRemovalNeedsTLS(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	metav1.RegisterTrustServer(s, &otherCluster{err: status.Error(codes.PermissionDenied, "a machine must join over TLS")})
	go s.Serve(l)
	defer s.Stop()
	cfg := &machine.Config{Dir: t.TempDir(), IdentityDir: trusttest.New(t, metav1.Access_ACCESS_MIXED).Dir(t, time.Now(), trust.Metaserver)}
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if got := askMembership(ctx, cfg, []string{l.Addr().String()}); got != unknown {
		t.Errorf("the membership is %d", got)
	}
}
