package imagefile

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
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

// attachLoop returns a loop device for a file.
func attachLoop(t *testing.T, file, sectorSize string) string {
	t.Helper()
	testenv.Need(t, testenv.Root, "losetup", "/dev/loop-control")
	name, err := exec.CommandContext(t.Context(), "losetup", "--find", "--show", "--sector-size", sectorSize, file).Output()
	must(t, err)
	device := string(bytes.TrimSpace(name))
	t.Cleanup(func() { must(t, exec.Command("losetup", "--detach", device).Run()) }) //nolint:noctx // the test's context has ended
	return device
}

// A logical volume on a drive with sectors of 4096 bytes has that size too, even if its virtual machine has seen 512 bytes.
func TestContentOfDeviceWithLargeSectors(t *testing.T) {
	const size, start = 8 << 20, 1 << 20
	mbr := func(unit uint32) map[int]string {
		entry := le.AppendUint32(le.AppendUint32([]byte{0, 0, 0, 0, 0x83, 0, 0, 0}, start/unit), (size-start)/unit)
		return map[int]string{mbrTableAt: string(entry), 510: "\x55\xaa", start: "XFSB"}
	}
	for name, c := range map[string]struct {
		content map[int]string
		want    int
	}{
		"GPT for 512":   {map[int]string{512: "EFI PART"}, 512},
		"GPT for 4096":  {map[int]string{4096: "EFI PART"}, 4096},
		"MBR for 512":   {mbr(512), 512},
		"MBR for 4096":  {mbr(4096), 4096},
		"XFS for 512":   {map[int]string{0: "XFSB", 102: "\x02\x00"}, 512},
		"XFS for 4096":  {map[int]string{0: "XFSB", 102: "\x10\x00"}, 4096},
		"NTFS for 512":  {map[int]string{3: "NTFS    \x00\x02"}, 512},
		"NTFS for 4096": {map[int]string{3: "NTFS    \x00\x10"}, 4096},
		"ext for 1024":  {map[int]string{1028: "\x10", 1080: "\x53\xef"}, 512},
		"ext for 4096":  {map[int]string{1028: "\x10", 1048: "\x02", 1080: "\x53\xef"}, 4096},
	} {
		t.Run(name, func(t *testing.T) {
			disk := make([]byte, size)
			for at, text := range c.content {
				copy(disk[at:], text)
			}
			file := filepath.Join(t.TempDir(), "disk")
			must(t, os.WriteFile(file, disk, 0o600))
			im, err := Open(t.Context(), Options{From: attachLoop(t, file, "4096"), Note: t.Logf})
			must(t, err)
			defer im.Close()
			if got := cmp.Or(im.BlockSize(), sector); got != c.want {
				t.Errorf("it has blocks of %d bytes", got)
			}
		})
	}
}

func TestDevice(t *testing.T) {
	w := newWorkshop(t)
	attach := func(file, sectorSize string) string { return attachLoop(t, w.path(file), sectorSize) }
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
