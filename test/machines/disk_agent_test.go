//go:build e2e

package machines

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const disk1, disk2 = "/srv/ashlar/disk-1", "/srv/ashlar/disk-2"

// blankDrive plugs in a new device with a serial number, which lasts until the machine is turned off.
func (m *machine) blankDrive(serial string) string {
	m.t.Helper()
	device := m.site.blankDevice(serial)
	m.run(fmt.Sprintf("mkdir -p /run/udev/data && echo E:ID_SERIAL_SHORT=%s >/run/udev/data/b$(cat /sys/class/block/%s/dev)", serial, filepath.Base(device)))
	m.plug(device)
	return device
}

// threeWithDevices returns a healthy cluster in which each machine has one formatted device.
func (s *site) threeWithDevices() (machines [3]*machine, devices [3]string) {
	s.t.Helper()
	var first struct {
		Tokens []string `json:"join_tokens"`
	}
	for i := range machines {
		m := s.add(fmt.Sprint("m", i+1))
		machines[i] = m
		devices[i] = m.blankDrive("DISK-" + m.name)
		if i == 0 {
			m.runJSON("ashlar setup --format --disk "+devices[i], &first)
		} else {
			m.run("ashlar setup --join " + first.Tokens[i-1] + " --format --disk " + devices[i])
		}
	}
	machines[0].awaitDisks("m1:" + disk1 + " m2:" + disk1 + " m3:" + disk1)
	return machines, devices
}

// TestDisksSwapMachines: two disks that come back in each other's machine serve without a command, also after a reboot.
func TestDisksSwapMachines(t *testing.T) {
	machines, devices := newSite(t).threeWithDevices()
	m1, m2, m3 := machines[0], machines[1], machines[2]
	h := m1.withVolume()
	m2.kill()
	m3.kill()
	m2.unplug(devices[1])
	m3.unplug(devices[2])
	m2.plug(devices[2])
	m3.plug(devices[1])
	m2.boot()
	m3.boot()
	swapped := "m1:" + disk1 + " m3:" + disk2 + " m2:" + disk2
	m1.awaitDisks(swapped)
	h.start()
	h.verify("the swap")
	h.stop()

	// The machines need no metaserver to find their disks.
	cutPower(m1, m2, m3)
	m2.boot()
	m2.retry("mountpoint " + disk2)
	m2.run("! grep ashlar /etc/fstab && ! grep disk-1 /etc/ashlar/machine.yaml /etc/ashlar/disks.json")
	m1.boot()
	m3.boot()
	m1.awaitDisks(swapped)
	h.start()
	h.verify("a reboot")
}

// TestTableIsRebuilt: a machine whose table of disks is deleted lists them again, whether or not they are mounted.
func TestTableIsRebuilt(t *testing.T) {
	const table = "/etc/ashlar/disks.json"
	m := newSite(t).add("m1")
	m.run("ashlar setup --format --disk " + m.blankDevice("d1"))
	m.run("fsfreeze -f " + disk1 + " && fsfreeze -u " + disk1) // the disk's identity leaves the log, as it does after a minute
	time.Sleep(10 * time.Second)                               // the disk agent reports its UUID every 2 s
	m.run("echo damaged >" + table + " && sync")
	cutPower(m)
	m.boot()
	m.awaitLog("is damaged")
	for range 2 {
		m.run("rm " + table)
		m.retry("grep " + disk1 + " " + table + " && mountpoint " + disk1)
		m.awaitPrinted("ashlar disk list | tr -s ' '", " ok ")
	}
	m.run("[ $(grep -c /srv/ashlar/disk- /etc/ashlar/machine.yaml) = 1 ]")
}

// TestDisksThatAreLeftAlone: a machine takes neither the disk of another cluster, nor a copy of one that it has seen in use, nor one
// that the administrator has detached.
func TestDisksThatAreLeftAlone(t *testing.T) {
	s := newSite(t)
	machines, devices := s.threeWithDevices()
	m1, m2, m3 := machines[0], machines[1], machines[2]
	other := s.add("other")
	foreign := other.blankDevice("foreign")
	other.run("ashlar setup --format --disk " + foreign)
	other.kill()
	m2.plug(foreign)

	twin := s.blankDevice("twin")
	m3.run("fsfreeze --freeze " + disk1)
	system(t, "cp", "--sparse=always", filepath.Join(s.dir, "DISK-m3.img"), filepath.Join(s.dir, "twin.img"))
	m3.run("fsfreeze --unfreeze " + disk1)
	system(t, "xfs_repair", "-L", twin)
	m2.plug(twin)
	m1.awaitOutput("ashlar disk list --all", "(belongs to another cluster)")
	m1.awaitOutput("ashlar disk list", "(has the data of disk 3, which m3 has too)")
	m2.retry("grep ignored /etc/ashlar/disks.json")

	m3.run("ashlar disk remove --force " + devices[2])
	time.Sleep(30 * time.Second)
	m2.run("! grep -e '^" + twin + " ' -e '^" + foreign + " ' /proc/mounts")
	m3.run("! mountpoint " + disk1)

	// Plugging a disk in again says that it is wanted.
	m2.unplug(twin)
	m3.unplug(devices[2])
	m3.retry("! grep ignored /etc/ashlar/disks.json")
	m3.plug(devices[2])
	m1.awaitDisks("m1:" + disk1 + " m2:" + disk1 + " m3:" + disk1)
}

// TestDiskIsReplacedFromAfar replaces a working and a failed disk from another machine, under verified load.
func TestDiskIsReplacedFromAfar(t *testing.T) {
	machines, devices := newSite(t).threeWithDevices()
	m1, m2, m3 := machines[0], machines[1], machines[2]
	h := m1.withVolume()
	h.start()
	used := m2.blankDrive("USED")
	m2.blankDrive("NEW-m2")
	m1.awaitOutput("ashlar disk list", "(NEW-m2)")
	m1.awaitOutput("ashlar disk list", "(USED)")
	m2.run("mkswap " + used) // the cluster still lists it as free
	m1.diskCommandFails("ashlar disk add USED", "swap")
	m2.run("blkid -p " + used + " | grep swap")

	m1.run("ashlar disk replace 2 NEW-m2 --yes")
	m1.awaitDisks("m1:" + disk1 + " m3:" + disk1 + " m2:" + disk2)
	m2.retry("! grep '^" + devices[1] + " ' /proc/mounts")
	m2.run("! blkid -p " + devices[1])
	h.verify("a working disk was replaced")

	m3.blankDrive("NEW-m3")
	m3.breakDiskForGood(disk1)
	command := m1.awaitOutput("ashlar status", `(ashlar\s+disk\s+replace\s+3\s+NEW-m3)`)
	m1.run(strings.Join(strings.Fields(command), " ") + " --yes")
	m1.awaitDisks("m1:" + disk1 + " m2:" + disk2 + " m3:" + disk2)
	m3.retry("! grep '^" + devices[2] + " ' /proc/mounts")
	h.verify("a failed disk was replaced")
	m3.run("blkid -p " + devices[2] + " | grep ashlar") // a drive that has failed is not erased
}
