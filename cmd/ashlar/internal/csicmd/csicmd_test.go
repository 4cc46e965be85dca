package csicmd

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	driver "github.com/ashlar-storage/ashlar/internal/csi"
)

func runCommand(ctx context.Context, line string) error {
	c := Command()
	c.SetArgs(strings.Fields(line))
	c.SetOut(io.Discard)
	c.SetErr(io.Discard)
	return c.ExecuteContext(ctx)
}

func TestWrongFlags(t *testing.T) {
	t.Setenv("CSI_ENDPOINT", "")
	t.Setenv(tokenEnv, "")
	t.Chdir(t.TempDir())
	if err := os.WriteFile("invalid", []byte("nonsense"), 0o600); err != nil {
		t.Fatal(err)
	}
	controller := "--controller --endpoint unix://" + filepath.Join(t.TempDir(), "s")
	for line, want := range map[string]string{
		"--log-level info": "specify --controller or --node",
		"--controller":     "specify the socket",
		"--controller --endpoint tcp://127.0.0.1": "--endpoint: ",
		controller:                            "the controller needs a cluster",
		controller + " --max-volumes -1":      "must not be negative",
		controller + " --prefix a/b":          "--prefix: ",
		controller + " --log-level loud":      "--log-level: ",
		controller + " --token-file none":     "--token-file: open none",
		controller + " --token-file invalid":  "--token-file: invalid: ",
		controller + " --meta nonsense":       "--meta: ",
		controller + " --api ftp://127.0.0.1": "--api: ",
		controller + " --api a --meta b":      "[api meta]",
	} {
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // a driver that starts by mistake ends at once
		if err := runCommand(ctx, line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

// TestServesWithoutCluster: the controller starts and stops while its cluster does not respond. A Unix socket needs real
// time, but the test waits only for the reply.
func TestServesWithoutCluster(t *testing.T) {
	t.Setenv(tokenEnv, "")
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	endpoint := "unix://" + filepath.Join(t.TempDir(), "s")
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	exited := make(chan error, 1)
	go func() {
		exited <- runCommand(ctx, "--controller --endpoint "+endpoint+" --meta "+silent.Addr().String())
	}()
	retry := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 10 * time.Millisecond, MaxDelay: 10 * time.Millisecond}, MinConnectTimeout: time.Minute}
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(retry))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	info, err := csi.NewIdentityClient(conn).GetPluginInfo(ctx, &csi.GetPluginInfoRequest{}, grpc.WaitForReady(true))
	if err != nil || info.GetName() != driver.DriverName {
		t.Errorf("got %v, %v", info, err)
	}
	reply, err := csi.NewControllerClient(conn).ControllerGetCapabilities(ctx, &csi.ControllerGetCapabilitiesRequest{})
	if err != nil || len(reply.GetCapabilities()) == 0 {
		t.Errorf("got %v, %v", reply, err)
	}
	stop()
	if err := <-exited; err != nil {
		t.Error(err)
	}
}
