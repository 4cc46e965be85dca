//go:build e2e

package machines

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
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

// TestRemountIgnoresOldCopy: an old copy of a disk does not take its place while a process keeps the file system from ending.
func TestRemountIgnoresOldCopy(t *testing.T) {
	s := newSite(t)
	m := s.add("m1")
	device := m.blankDrive("DISK")
	m.run("ashlar setup --format --disk " + device)
	m.run("fsfreeze --freeze " + disk1)
	system(t, "cp", "--sparse=always", filepath.Join(s.dir, "DISK.img"), filepath.Join(s.dir, "old.img"))
	m.run("fsfreeze --unfreeze " + disk1)
	m.run("touch " + disk1 + "/newer && sync " + disk1)
	m.plug(s.deviceOf(filepath.Join(s.dir, "old.img")))
	m.awaitOutput("ashlar disk list --all", "(has the UUID of another disk)")

	m.run("cd " + disk1 + " && (setsid sleep 20 >/dev/null 2>&1 &)")
	m.breakDisk(disk1)
	m.awaitRemounts(disk1, 1)
	m.run("grep '^" + device + " " + disk1 + " ' /proc/mounts && ls " + disk1 + "/newer")
}

// TestUnmountableDiskIsRebuilt: the replicas of a dying drive, which can be read but not mounted again, are rebuilt without
// the wait for a chunkserver that is only down.
func TestUnmountableDiskIsRebuilt(t *testing.T) {
	s := newSite(t)
	machines, _ := s.threeWithDevices()
	m1, m3 := machines[0], machines[2]
	m1.withVolume()
	m3.run("ashlar disk add --format " + m3.blankDrive("SECOND"))
	image, err := os.OpenFile(filepath.Join(s.dir, "DISK-m3.img"), os.O_WRONLY, 0)
	e2e.Must(t, err)
	m3.breakDisk(disk1)
	_, err = image.WriteAt([]byte("damage"), 400) // only the checksum of the superblock covers these bytes
	e2e.Must(t, errors.Join(err, image.Sync(), image.Close()))
	m3.retry("grep 'cannot mount a disk' /var/log/ashlar/machine.log")
	m1.awaitOutput("ashlar status", `(?s)being\s+mounted.*(ashlar\s+disk\s+(replace|remove)\s+3)`)

	eventually(t, "the rebuild", func() error {
		var all []struct{ ID, Copysets int }
		m1.runJSON("ashlar chunkserver list", &all)
		for _, c := range all {
			if c.ID == 3 && c.Copysets > 0 {
				return fmt.Errorf("the disk still has %d replicas", c.Copysets)
			}
		}
		return nil
	})
}
