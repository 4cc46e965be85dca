//go:build e2e

package e2e

import (
	"crypto/rand"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestExportEnds: an export whose pipe is closed releases its snapshot, and --force deletes that of a killed one.
func TestExportEnds(t *testing.T) {
	skipForeign(t)
	cl := shared(t)
	v := &snapped{t: t, unit: unit{volume: "held", cl: cl}, want: make([]byte, 2<<20)}
	_, _ = rand.Read(v.want)
	file := filepath.Join(t.TempDir(), "disk.raw")
	must(t, os.WriteFile(file, v.want, 0o600))
	v.run("volume create VOL --from " + file)
	// stalled starts an export and reads its first byte.
	stalled := func(name string) (*exec.Cmd, io.ReadCloser) {
		v.take(name)
		cmd := exec.CommandContext(t.Context(), underTest(t), "volume", "export", "held@"+name, "-", "--meta", strings.Join(cl.Meta, ","))
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		_, err = io.ReadFull(out, make([]byte, 1))
		must(t, err)
		return cmd, out
	}

	export, out := stalled("closed")
	must(t, out.Close())
	if export.Wait() == nil {
		t.Error("an export into a closed pipe succeeds")
	}
	v.run("volume snapshot delete VOL@closed")

	export, _ = stalled("killed")
	must(t, export.Process.Kill())
	_ = export.Wait()
	v.run("volume snapshot delete VOL@killed --force")
	v.run("volume delete VOL --now")
}
