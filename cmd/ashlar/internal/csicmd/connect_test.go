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

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/transcript"
	"github.com/ashlar-storage/ashlar/internal/csi/controller"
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

// TestController: a storage class takes the limits of "ashlar volume limit", and the names have the user's prefix.
func TestController(t *testing.T) {
	t.Parallel()
	transcript.Test(t, "cluster small gateways=0 workers=0", func(t *testing.T, s *transcript.Script) {
		s.Must("ashlar user create driver --role operator --prefix k8s- > $DIR/token")
		conn := mustConnect(t, clusterFlags{tokenFile: filepath.Join(s.Dir, "token")})
		server := controller.New(controller.Options{
			Admin: metav1.NewAdminClient(conn), Users: metav1.NewTrustClient(conn), ParseLimit: parseLimit, Log: zap.NewNop(),
		})
		request := &csi.CreateVolumeRequest{
			Name: "pvc-1", CapacityRange: &csi.CapacityRange{RequiredBytes: 1 << 30}, Parameters: map[string]string{"iops": "5k"},
			VolumeCapabilities: []*csi.VolumeCapability{{
				AccessType: &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}},
				AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
			}},
		}
		if _, err := server.CreateVolume(t.Context(), request); status.Code(err) != codes.InvalidArgument {
			t.Errorf("with an invalid limit: %v", err)
		}
		request.Parameters = map[string]string{"iops": "5000", "bandwidth": "200MiB", "burst": "60s", "weight": "200"}
		created, err := server.CreateVolume(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		s.Must("ashlar volume list | grep '^k8s-pvc-1 +1GiB .* 5000 IOPS, 200MiB/s, burst 60s, weight 200'")
		if _, err := server.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: created.GetVolume().GetVolumeId()}); err != nil {
			t.Fatal(err)
		}
		s.Must("wait ashlar volume list -o json | grep '^\\[\\]$'")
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
