//go:build e2e

package machines

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// secretText is the content of the volume whose traces the tests look for.
const secretText = "payroll-of-march"

// content returns the bytes of a drive, without the holes of its image.
func (s *site) content(serial string) (all []byte) {
	f, err := os.Open(filepath.Join(s.dir, serial+".img"))
	e2e.Must(s.t, err)
	defer f.Close()
	for end := int64(0); ; {
		start, err := f.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return all
		}
		e2e.Must(s.t, err)
		end, err = f.Seek(start, unix.SEEK_HOLE)
		e2e.Must(s.t, err)
		part, err := io.ReadAll(io.NewSectionReader(f, start, end-start))
		e2e.Must(s.t, err)
		all = append(all, part...)
	}
}

func (s *site) hasSecret(serial string) bool {
	return bytes.Contains(s.content(serial), []byte(secretText))
}

// checkErased runs a command that must erase a drive with the text, and say so.
func (m *machine) checkErased(line, serial string) {
	m.t.Helper()
	if !m.site.hasSecret(serial) {
		m.t.Fatalf("%s does not have the volume", serial)
	}
	if out := m.run(line + " 2>&1"); !strings.Contains(out, "Its drive is erased.") {
		m.t.Errorf("%s: %s", line, out)
	}
	if len(bytes.Trim(m.site.content(serial), "\x00")) > 0 {
		m.t.Errorf("%s is not all zeros", serial)
	}
}

// TestRemovedDrivesAreErased moves a volume from drive to drive, with each command that removes one.
func TestRemovedDrivesAreErased(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	a := m1.blankDrive("A")
	m1.run("ashlar setup --format --disk " + a)
	m1.run("yes " + secretText + " | head -c 8M >~/image; ashlar volume create v --from ~/image --format raw")

	b := m1.blankDrive("B")
	m1.awaitOutput("ashlar disk list", "( B )")
	if out := m1.run("ashlar disk replace 1 B --keep-data --yes"); !strings.Contains(out, "not erased") || !s.hasSecret("A") {
		t.Errorf("the data was not kept: %s", out)
	}

	c := m1.blankDrive("C")
	m1.awaitOutput("ashlar disk list", "( C )")
	m1.checkErased("ashlar disk replace 2 C --yes", "B")

	m1.retry("ashlar disk add --format " + b) // it is blank
	m1.retry("[ $(grep -c chunkserver /etc/ashlar/disks.json) = 2 ]")
	m1.checkErased("ashlar disk remove "+c, "C")
	m1.run("ashlar volume snapshot create v --name s && ashlar volume export v@s - | cmp - ~/image")

	m2 := s.add("m2")
	m2.run("ashlar setup --format --disk " + m2.blankDrive("D") + " --join " + m1.newToken("--roles chunkserver"))
	m1.checkErased("ashlar disk remove B", "B")
	m1.retry("ashlar disk add --format " + b)
	m1.retry("ashlar machine drain m2 --wait")
	m1.checkErased("ashlar machine remove m2", "D")
	m1.run("! ashlar machine show m2 && ashlar volume export v@s - | cmp - ~/image")
	if !s.hasSecret("A") {
		t.Error("the drive whose data was to be kept has lost it")
	}
}

// TestDrivesWithUnknownData: setup and both forms of "disk add" format such a drive only with --erase.
func TestDrivesWithUnknownData(t *testing.T) {
	m := newSite(t).add("m1")
	for serial, command := range []string{"setup --format --disk DEVICE", "disk add --format DEVICE", "disk add SERIAL --yes"} {
		name := "RAW-" + string(rune('A'+serial))
		device := m.blankDrive(name)
		m.run("echo " + secretText + " | dd of=" + device + " bs=1M seek=1 conv=fsync")
		if serial > 0 {
			m.retry("ashlar disk list --all | grep " + name)
		}
		line := "ashlar " + strings.NewReplacer("DEVICE", device, "SERIAL", name).Replace(command)
		m.diskCommandFails(line, "unknown data")
		m.run("head -c 2M " + device + " | grep -a " + secretText)
		if serial > 0 {
			m.retry("ashlar disk list | grep '" + name + " .*unknown data'")
		}
		m.run(line + " --erase && grep '^" + device + " ' /proc/mounts")
	}
	m.diskCommandFails("ashlar volume create v --size 1G", "ashlar pool set default --accept-one-copy")
	m.run("ashlar pool set default --accept-one-copy && ashlar volume create v --size 1G")
}
