//go:build e2e

package e2e

import (
	"bytes"
	"crypto/rand"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
)

// TestRetention: no command deletes a snapshot under a stalled export, and a second schedule deletes none without being allowed to.
func TestRetention(t *testing.T) {
	cl := startCluster(t, cluster.Options{Volume: "demo=16MiB"})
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

	export, out := stalled("slow")
	v.refused("volume snapshot delete VOL@slow", "held by an export", "ashlar volume snapshot delete held@slow --force")
	v.refused("volume delete VOL --with-snapshots", "held@slow is held by an export")
	rest, err := io.ReadAll(out)
	must(t, err)
	if must(t, export.Wait()); !bytes.Equal(rest, v.want[1:]) {
		t.Error("the export has other bytes")
	}
	v.run("volume snapshot delete VOL@slow")

	export, out = stalled("closed")
	must(t, out.Close())
	if export.Wait() == nil {
		t.Error("an export into a closed pipe succeeds")
	}
	v.run("volume snapshot delete VOL@closed")

	export, _ = stalled("killed")
	must(t, export.Process.Kill())
	_ = export.Wait()
	v.run("volume snapshot delete VOL@killed --force")

	says(t, v.run("volume snapshot schedule VOL,demo --every 1w --keep 4w"), "7d")
	eventually(t, "the schedule takes a snapshot", func() bool { return strings.Contains(v.run("volume snapshot list"), "held@auto-") })
	const monthly = "volume snapshot schedule VOL --every 1mo --at 02:30 --time-zone America/Los_Angeles --keep 1"
	v.refused(monthly, "would delete", "held@auto-", "--delete-snapshots")
	says(t, v.run(monthly+" --delete-snapshots"), "1mo at 02:30 America/Los_Angeles")
}
