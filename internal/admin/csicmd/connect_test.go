package csicmd

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

func mustConnect(t *testing.T, f clusterFlags) *connection {
	t.Helper()
	conn, err := connect(f, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.close)
	return conn
}

func wantCaller(t *testing.T, conn *connection, want string) {
	t.Helper()
	user, err := metav1.NewTrustClient(conn).ShowCaller(t.Context(), &metav1.ShowCallerRequest{})
	if err != nil || user.GetName() != want {
		t.Errorf("the caller is %q, want %s: %v", user.GetName(), want, err)
	}
}

// TestTokenFileIsFollowed: a new token applies to the next call, and an invalid or missing file changes nothing.
func TestTokenFileIsFollowed(t *testing.T) {
	t.Parallel()
	transcript.Test(t, "cluster metaservers=1 chunkservers=0 gateways=0 workers=0", func(t *testing.T, s *transcript.Script) {
		s.Must("ashlar user create first --role operator > $DIR/token")
		conn := mustConnect(t, clusterFlags{tokenFile: filepath.Join(s.Dir, "token")})
		wantCaller(t, conn, "first")
		s.Must("echo nonsense > $DIR/token")
		wantCaller(t, conn, "first")
		s.Must("rm $DIR/token")
		wantCaller(t, conn, "first")
		s.Must("ashlar user create second --role operator > $DIR/token")
		s.Must("ashlar user remove first")
		wantCaller(t, conn, "second")
	})
}

func TestTokenInEnvironment(t *testing.T) {
	transcript.Test(t, "cluster metaservers=1 chunkservers=0 gateways=0 workers=0", func(t *testing.T, s *transcript.Script) {
		t.Setenv(tokenEnv, s.Must("ashlar user create variable --role operator"))
		wantCaller(t, mustConnect(t, clusterFlags{}), "variable")
		s.Must("ashlar user create file --role operator > $DIR/token")
		wantCaller(t, mustConnect(t, clusterFlags{tokenFile: filepath.Join(s.Dir, "token")}), "file")
	})
}

// TestChangesWaitTheirTurn: while the most changes are in flight, another one waits in the driver, but a read does not.
func TestChangesWaitTheirTurn(t *testing.T) {
	t.Setenv(tokenEnv, "")
	transcript.Test(t, "cluster small open gateways=0 workers=0", func(t *testing.T, s *transcript.Script) {
		admin := metav1.NewAdminClient(mustConnect(t, clusterFlags{meta: s.Cluster().MetaAddresses()[0]}))
		s.Must("slow-etcd 200ms")
		var wg sync.WaitGroup
		for n := range changesMax {
			wg.Go(func() {
				if _, err := admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: fmt.Sprint("v", n), Size: 1 << 20}); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := admin.ListVolumes(ctx, &metav1.ListVolumesRequest{}); err != nil {
			t.Errorf("a read: %v", err)
		}
		_, err := admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: "late", Size: 1 << 20})
		if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "still busy with 12 earlier requests") {
			t.Errorf("another change: %v", err)
		}
		wg.Wait()
		if _, err := admin.CreateVolume(t.Context(), &metav1.CreateVolumeRequest{Name: "late", Size: 1 << 20}); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}
