//go:build e2e

package faults

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
)

// TestImport takes a cloud image to a host, and an export back into a volume.
func TestImport(t *testing.T) {
	cl := e2e.StartCluster(t, cluster.Options{Volume: "demo=16MiB"})
	dir := t.TempDir()
	shell := func(t *testing.T, script string) string {
		t.Helper()
		return e2e.Tool(t, e2e.ToolMax, "sh", "-ec", `cd "$1"; A=$2; export ASHLAR_META=$3; ashlar() { "$A" "$@"; }; `+script,
			"sh", dir, e2e.Binary(t), strings.Join(cl.Meta, ","))
	}
	file := func(name string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, name))
		e2e.Must(t, err)
		return b
	}
	payload := make([]byte, e2e.MiB)
	_, _ = rand.Read(payload)
	e2e.Must(t, os.WriteFile(filepath.Join(dir, "payload"), payload, 0o600))
	shell(t, "mkdir root; cp payload root; mkfs.ext4 -q -d root disk.raw 24M; qemu-img convert -f raw -O qcow2 disk.raw disk.qcow2; xz -0k disk.qcow2")
	server := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer server.Close()
	sum := fmt.Sprintf("%x", sha256.Sum256(file("disk.qcow2.xz")))

	t.Run("qcow2.xz with ext4", func(t *testing.T) {
		e2e.Says(t, e2e.Admin(t, cl, "volume", "create", "cloud", "--from", server.URL+"/disk.qcow2.xz", "--sha256", sum), "24MiB")
		e2e.Bind(t, cl, "cloud", file("disk.raw")).Verify("imported")
	})

	t.Run("no volume after a mismatch", func(t *testing.T) {
		_, err := cl.Admin(t.Context(), "volume", "create", "mismatch", "--from", server.URL+"/disk.raw", "--sha256", sum)
		e2e.Says(t, fmt.Sprint(err), "but --sha256 is "+sum)
		e2e.Eventually(t, "the volume is gone", func() bool { return !strings.Contains(e2e.Admin(t, cl, "volume", "list"), "mismatch") })
	})

	t.Run("the command that an export prints", func(t *testing.T) {
		e2e.Says(t, shell(t, "ashlar volume create guest --from - --size 4M --format raw --block-size 4096 <disk.qcow2"), fmt.Sprint(len(file("disk.qcow2")), " bytes"))
		_, command, _ := strings.Cut(shell(t, `ashlar volume snapshot create guest --name s; ashlar volume export guest@s "guest's disk"`), "To import it: ")
		command, _, _ = strings.Cut(command, "\n")
		e2e.Says(t, shell(t, command+" -o json"), `"logical_block_bytes": 4096`)
		shell(t, "ashlar volume snapshot create guest-copy --name s; ashlar volume export guest-copy@s copy")
		if want := file("guest's disk"); !bytes.Equal(file("copy"), want) || !bytes.HasPrefix(want, file("disk.qcow2")) {
			t.Errorf("%s gives another disk", command)
		}
	})

	t.Run("block size of the GPT", func(t *testing.T) {
		e2e.Says(t, shell(t, "truncate -s 4096 gpt; printf 'EFI PART' >>gpt; ashlar volume create gpt --from gpt -o json"), `"logical_block_bytes": 4096`)
	})
}
