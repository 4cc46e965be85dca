//go:build e2e

package hosts

import (
	"crypto/rand"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestExportEnds: an export whose pipe is closed releases its snapshot, and --force deletes that of a killed one.
func TestExportEnds(t *testing.T) {
	e2e.SkipForeign(t)
	cl := shared(t)
	v := &e2e.Volume{T: t, Unit: e2e.Unit{Volume: "held", Cluster: cl}, Want: make([]byte, 2<<20)}
	_, _ = rand.Read(v.Want)
	file := filepath.Join(t.TempDir(), "disk.raw")
	e2e.Must(t, os.WriteFile(file, v.Want, 0o600))
	v.Run("volume create VOL --from " + file)
	// stalled starts an export and reads its first byte.
	stalled := func(name string) (*exec.Cmd, io.ReadCloser) {
		v.Snapshot(name)
		cmd := exec.CommandContext(t.Context(), e2e.Binary(t), "volume", "export", "held@"+name, "-", "--meta", strings.Join(cl.Meta, ","))
		out, err := cmd.StdoutPipe()
		e2e.Must(t, err)
		e2e.Must(t, cmd.Start())
		_, err = io.ReadFull(out, make([]byte, 1))
		e2e.Must(t, err)
		return cmd, out
	}

	export, out := stalled("closed")
	e2e.Must(t, out.Close())
	if export.Wait() == nil {
		t.Error("an export into a closed pipe succeeds")
	}
	v.Run("volume snapshot delete VOL@closed")

	export, _ = stalled("killed")
	e2e.Must(t, export.Process.Kill())
	_ = export.Wait()
	v.Run("volume snapshot delete VOL@killed --force")
	v.Run("volume delete VOL --now")
}
