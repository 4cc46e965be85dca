//go:build e2e

package machines

import (
	"fmt"
	"testing"
	"time"
)

// remountsMax is how often the disk agent mounts a file system again within a day.
const remountsMax = 3

func (m *machine) awaitRemounts(dir string, n int) {
	m.t.Helper()
	m.retry(fmt.Sprintf("[ $(grep -c 'is mounted again' /var/log/ashlar/machine.log) = %d ] && mountpoint %s && ls %[2]s", n, dir))
}

// breakDiskForGood shuts the file system of a disk down until the agent gives it up.
func (m *machine) breakDiskForGood(dir string) {
	m.t.Helper()
	for n := range remountsMax {
		m.breakDisk(dir)
		m.awaitRemounts(dir, n+1)
	}
	m.retry("ashlar disk list | grep -w " + m.name + " | grep -w ok")
	m.breakDisk(dir)
	m.retry("grep 'has shut down too often' /var/log/ashlar/machine.log")
}

// TestShutDownDisksReturn: I/O resumes by itself when two of three file systems shut down under load. One that is frozen or
// full is left alone.
func TestShutDownDisksReturn(t *testing.T) {
	machines, _ := newSite(t).threeWithDevices()
	m1, m2, m3 := machines[0], machines[1], machines[2]
	h := m1.withVolume()
	h.start()
	m2.breakDisk(disk1)
	m3.breakDisk(disk1)
	m2.awaitRemounts(disk1, 1)
	m3.awaitRemounts(disk1, 1)
	m1.awaitDisks("m1:" + disk1 + " m2:" + disk1 + " m3:" + disk1)
	h.verify("two file systems have shut down")
	h.stop()
	m2.run("grep ' " + disk1 + " ' /proc/mounts | grep nosuid,nodev,noexec")

	m1.run("fsfreeze --freeze " + disk1)
	time.Sleep(5 * time.Second)
	m1.run("fsfreeze --unfreeze " + disk1)
	m1.run("fallocate -l $(df -B1 --output=avail " + disk1 + " | tail -1) " + disk1 + "/filler || true")
	time.Sleep(5 * time.Second)
	m1.run("rm " + disk1 + "/filler")
	m1.awaitRemounts(disk1, 0)
}
