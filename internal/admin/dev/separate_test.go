package dev

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// TestDaemonProcessors: a daemon is told its share, unless the user has said how many processors it is to use.
func TestDaemonProcessors(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	dir := t.TempDir()
	for _, d := range []string{"log", "conf"} {
		if err := os.Mkdir(filepath.Join(dir, d), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"gateway-1", "chunkserver-1", "chunkserver-2", "chunkserver-3", "worker-1"} {
		if err := os.WriteFile(filepath.Join(dir, "conf", name+".yaml"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for env, want := range map[string]string{"": "4", "3": "3"} {
		t.Setenv("GOMAXPROCS", env)
		cmd, out, err := daemonProcess("ashlar", dir, "gateway", 1)
		if err != nil {
			t.Fatal(err)
		}
		_ = out.Close()
		got := ""
		for _, s := range cmd.Env { // the last one counts
			if value, ok := strings.CutPrefix(s, "GOMAXPROCS="); ok {
				got = value
			}
		}
		if got != want {
			t.Errorf("GOMAXPROCS=%q: %q, want %q", env, got, want)
		}
	}
}
