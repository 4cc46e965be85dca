package cli

import (
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/adminapi"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
	"github.com/ashlar-storage/ashlar/storage/trust"
	"github.com/ashlar-storage/ashlar/storage/trust/trusttest"
)

// restoreCounter counts the backups that it is offered, and rejects them.
type restoreCounter struct {
	metav1.UnimplementedAdminServer
	offers atomic.Int32
}

func (f *restoreCounter) Restore(grpc.BidiStreamingServer[metav1.RestoreRequest, metav1.RestoreReply]) error {
	f.offers.Add(1)
	return status.Error(codes.InvalidArgument, "not a backup")
}

// TestRestoreAtStoredAddressNeedsTLS: in a mixed cluster, a stored address now belongs to an open cluster. The backup goes
// there only if --meta names it.
func TestRestoreAtStoredAddressNeedsTLS(t *testing.T) {
	cluster, own, other := trusttest.New(t, metav1.Access_ACCESS_MIXED), &restoreCounter{}, &restoreCounter{}
	dir, file := cluster.Dir(t, time.Now(), trust.Metaserver), filepath.Join(t.TempDir(), "backup")
	for name, value := range map[string]string{"XDG_CONFIG_HOME": t.TempDir(), MetaEnv: "", adminapi.ContextEnv: "", identityEnv: dir} {
		t.Setenv(name, value)
	}
	plain := metatest.Serve(t, other)
	if err := trust.AddMetaservers(dir, []string{plain, metatest.Serve(t, own, cluster.Machine(t, trust.Metaserver).ServerOption())}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("records"), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, args := range [][]string{{file}, {file, "--meta", plain}} {
		c := clusterRestore()
		c.SetArgs(args)
		c.SetOut(io.Discard)
		c.SetErr(io.Discard)
		if err := c.ExecuteContext(t.Context()); own.offers.Load() != 1 || int(other.offers.Load()) != want {
			t.Fatalf("%v: the cluster got %d offers, and the other one %d: %v", args, own.offers.Load(), other.offers.Load(), err)
		}
	}
}
