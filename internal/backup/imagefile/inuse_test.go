package imagefile

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// holdWithQEMU opens a disk as a virtual machine does, until stop is called.
func holdWithQEMU(t *testing.T, args ...string) (stop func()) {
	t.Helper()
	testenv.Need(t, "qemu-io")
	c := exec.CommandContext(t.Context(), "qemu-io", args...)
	in, err := c.StdinPipe()
	must(t, err)
	out, err := c.StdoutPipe()
	must(t, err)
	must(t, c.Start())
	_, err = out.Read(make([]byte, 1)) // the prompt
	must(t, err)
	return func() { must(t, errors.Join(in.Close(), c.Wait())) }
}

// changedMeanwhile requires an import to fail if change is called after it has begun.
func changedMeanwhile(t *testing.T, o Options, change func()) {
	t.Helper()
	o.Note = func(string, ...any) {}
	im, err := Open(t.Context(), o)
	must(t, err)
	defer im.Close()
	change()
	for err == nil {
		_, err = im.Next(1 << 20)
	}
	if !strings.Contains(err.Error(), "has changed during the import") {
		t.Errorf("%s: %v", o.From, err)
	}
}

func TestFileInUse(t *testing.T) {
	w := newWorkshop(t)
	w.sh("to qcow2 d.qcow2; to vpc d.vhd -o subformat=fixed,force_size=on; gzip -1k disk.raw")
	for name, driver := range map[string]string{"disk.raw": "raw", "d.qcow2": "qcow2", "d.vhd": "raw", "disk.raw.gz": "raw"} {
		stop := holdWithQEMU(t, "-f", driver, w.path(name))
		refuses(t, Options{From: w.path(name)}, "is in use")
		stop()
		stop = holdWithQEMU(t, "-r", "-f", driver, w.path(name))
		w.gives(Options{From: w.path(name)})
		stop()
	}
	writer, err := os.OpenFile(w.path("disk.raw"), os.O_WRONLY, 0)
	must(t, err)
	refuses(t, Options{From: w.path("disk.raw"), Format: formatRaw}, "is in use")
	must(t, writer.Close())

	for _, name := range []string{"disk.raw", "d.vhd", "disk.raw.gz"} {
		must(t, os.Chtimes(w.path(name), time.Time{}, time.Unix(1, 0)))
		changedMeanwhile(t, Options{From: w.path(name), VolumeSize: 1 << 30}, func() {
			w.sh("dd if=" + name + " of=" + name + " count=1 conv=notrunc")
		})
	}
}

func TestDevice(t *testing.T) {
	testenv.Need(t, testenv.Root, "losetup", "/dev/loop-control")
	w := newWorkshop(t)
	attach := func(file, sectorSize string) string {
		name, err := exec.CommandContext(t.Context(), "losetup", "--find", "--show", "--sector-size", sectorSize, w.path(file)).Output()
		must(t, err)
		device := string(bytes.TrimSpace(name))
		t.Cleanup(func() { must(t, exec.Command("losetup", "--detach", device).Run()) }) //nolint:noctx // the test's context has ended
		return device
	}
	w.disk = w.disk[:2<<20]
	w.write("disk.raw", w.disk)
	device := attach("disk.raw", "4096")
	w.gives(Options{From: device})
	refuses(t, Options{From: w.path("disk.raw")}, "is in use")

	holder, err := os.OpenFile(device, os.O_RDONLY|unix.O_EXCL, 0) // as a mount does
	must(t, err)
	refuses(t, Options{From: device}, "is in use")
	for _, o := range []Options{{From: "-", Stdin: holder, Note: t.Logf}, {From: device, Note: t.Logf}} {
		im, err := Open(t.Context(), o)
		must(t, err)
		im.Close()
		if im.BlockSize() != 4096 {
			t.Errorf("%s has blocks of %d bytes", im.Name, im.BlockSize())
		}
		_ = holder.Close() // the second time fails
	}
	stop := holdWithQEMU(t, "-f", "raw", device)
	refuses(t, Options{From: device}, "is in use")
	stop()
	changedMeanwhile(t, Options{From: device}, func() { w.sh("dd if=/dev/zero of=" + device + " bs=4096 count=1") })

	w.write("copy", w.disk)
	w.sh("qemu-img convert -O qcow2 copy d; truncate -s 1M d")
	must(t, os.Symlink(attach("d", "512"), w.path("lv.qcow2")))
	refuses(t, Options{From: w.path("lv.qcow2")}, "--from - --format qcow2")
	refuses(t, Options{From: w.path("lv.qcow2"), Format: "qcow2"}, "--from - --format qcow2")
	w.gives(Options{From: "-", Stdin: bytes.NewReader(w.bytes("lv.qcow2")), Format: "qcow2"})
	w.disk = w.bytes("d")
	w.gives(Options{From: w.path("lv.qcow2"), Format: formatRaw})
}
