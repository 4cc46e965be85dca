package dev

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/freeport"
)

// TestDevStartOfDaemonThatEnds: "ashlar dev start" names the reason when a daemon can not start, or ends at once, and does not say that it runs.
func TestDevStartOfDaemonThatEnds(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	config := func(listen string) string {
		return fmt.Sprintf("admin-listen: %s\nname: g\nportals: [%s]\nmetaservers: [127.0.0.1:1]\n", freeport.Address(t), listen)
	}
	for _, c := range []struct{ name, config, want string }{
		{"an unknown key", "portal: 1\n", `gateway-1.yaml:1: `},
		{"a wrong value", config("nowhere"), `key "portals": `},
		{"an address that is taken", config(taken.Addr().String()), "gateway-1 exited: gateway: "},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, sub := range []string{"conf", "log", "run"} {
				if err := os.Mkdir(filepath.Join(dir, sub), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			write(t, filepath.Join(dir, "conf", "gateway-1.yaml"), c.config)
			write(t, filepath.Join(dir, "log", "gateway-1.log"), "a line of an earlier run\n")
			out, err := program(t.Context(), "dev", "start", "gateway-1", "--dir", dir).CombinedOutput()
			if text := string(out); err == nil || !strings.Contains(text, c.want) || strings.Contains(text, "is running as") || strings.Contains(text, "earlier") {
				t.Errorf("%v: %s", err, text)
			}
			for _, inst := range alive(dir) {
				t.Errorf("%s is left", inst.name())
				pid, _ := inst.running(dir)
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
		})
	}
}
