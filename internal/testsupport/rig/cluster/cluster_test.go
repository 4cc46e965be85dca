package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// TestReusedPID checks that the PID file of a dead daemon does not lead to a later process, which KillAll would kill.
func TestReusedPID(t *testing.T) {
	c := &Cluster{opt: Options{Dir: t.TempDir()}}
	file := filepath.Join(c.opt.Dir, "run", "gateway-1.pid")
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, fmt.Appendln(nil, os.Getpid()), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := c.PIDs(""); !slices.Equal(got, []int{os.Getpid()}) {
		t.Errorf("with a file that is newer than its process: got %v", got)
	}
	if err := os.Chtimes(file, time.Time{}, time.Now().Add(-24*time.Hour)); err != nil {
		t.Fatal(err)
	}
	if got := c.PIDs(""); len(got) != 0 {
		t.Errorf("with a file that is older than its process: got %v", got)
	}
}
