package cli

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/disklab"
)

func TestOverwriteOnlyUnusedDevice(t *testing.T) {
	l := disklab.New(t)
	if l == nil {
		return
	}
	device := l.Loop("a")
	overwrite := func(size int64, force bool) error {
		return (&invocation{}).overwriteDevice(t.Context(), device, size, 512, force, func(_ context.Context, sink exportSink) error {
			l.Must(sink.put(0, []byte("image"), nil))
			return sink.end()
		})
	}
	l.Sh("mkfs.xfs -q %s; mkdir %s/m; mount %[1]s %[2]s/m", device, l.Dir)
	l.Says(overwrite(4096, true), "is in use")
	l.Sh("umount %s/m", l.Dir)
	l.Says(overwrite(4096, false), "add --force")
	l.Says(overwrite(4<<30+512, true), "is too small")

	disk, err := os.Open(device)
	l.Must(err)
	guest := exec.CommandContext(t.Context(), "sleep", "600")
	guest.Stdin = disk
	l.Must(guest.Start())
	l.Must(disk.Close())
	l.Says(overwrite(4096, true), "is open in process")
	l.Says(l.Sh("head -c 4 %s", device), "XFSB")
	l.Must(guest.Process.Kill())
	l.Says(guest.Wait(), "killed")

	l.Must(overwrite(4096, true))
	if got := l.Sh("head -c 4096 %s", device); got != "image"+strings.Repeat("\x00", 4091) {
		t.Errorf("the device begins with %.20q", got)
	}
}

// A mistyped device must not become a file in memory.
func TestMissingDevice(t *testing.T) {
	_, err := openPartFile(t.Context(), "/dev/no-such-group/volume", &metav1.Snapshot{}, true)
	wantFailure(t, err, "there is no device /dev/no-such-group/volume")
	if namesDevice("/dev/shm/volume.raw") || namesDevice("/devel/volume.raw") {
		t.Error("a file is taken for a device")
	}
}
