package e2e

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// Script runs a test that is written in bash, as root, and shows its output while it runs.
func Script(t *testing.T, path string) {
	t.Helper()
	testenv.Need(t, testenv.Root)
	cmd := exec.CommandContext(t.Context(), "bash", path)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stdout
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // it has files and VMs to clean up
	cmd.WaitDelay = time.Minute
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}
