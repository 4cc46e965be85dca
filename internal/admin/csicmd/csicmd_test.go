package csicmd

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
