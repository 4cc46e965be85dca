//go:build e2e

package machines

import (
	"strings"
	"testing"
)

// secretText is the content of the volume whose traces the tests look for.
const secretText = "payroll-of-march"

// hasSecret reports whether the raw bytes of a device have the text.
func (m *machine) hasSecret(device string) bool {
	m.t.Helper()
	return m.run("{ dd if="+device+" bs=4M iflag=direct status=none || true; } | tr -d '\\0' | { grep -aqF "+secretText+" && echo yes || true; } || true") != ""
}

// checkErased checks that a command has said that it has erased a device, and that the device reads as zeros.
func (m *machine) checkErased(out, device string) {
	m.t.Helper()
	if !strings.Contains(out, "is erased.") {
		m.t.Errorf("the command says: %s", out)
	}
	m.run("cmp -n $(blockdev --getsize64 " + device + ") " + device + " /dev/zero")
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
	if out := m1.run("ashlar disk replace 1 B --keep-data --yes"); !strings.Contains(out, "not erased") || !m1.hasSecret(a) {
		t.Errorf("the data was not kept: %s", out)
	}

	c := m1.blankDrive("C")
	m1.awaitOutput("ashlar disk list", "( C )")
	m1.checkErased(m1.run("ashlar disk replace 2 C --yes"), b)

	m1.retry("ashlar disk add --format " + b) // it is blank
	m1.retry("[ $(grep -c chunkserver /etc/ashlar/disks.json) = 2 ]")
	m1.checkErased(m1.run("ashlar disk remove "+c), c)
	m1.run("ashlar volume snapshot create v --name s && ashlar volume export v@s - | cmp - ~/image")
	if !m1.hasSecret(a) {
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
	m.diskCommandFails("ashlar volume create v --size 1G", "ashlar pool set default --replicas 1")
	m.run("ashlar pool set default --replicas 1 && ashlar volume create v --size 1G")
}
