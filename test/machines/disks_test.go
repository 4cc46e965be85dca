//go:build e2e

package machines

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// blankDevice plugs a new device into the machine.
func (m *machine) blankDevice(name string) string {
	m.t.Helper()
	device := m.site.blankDevice(name)
	m.plug(device)
	return device
}

// blankDevice returns a loop device, which no machine sees yet. It disappears with the test.
func (s *site) blankDevice(name string) string {
	s.t.Helper()
	image := filepath.Join(s.dir, name+".img")
	system(s.t, "truncate", "-s", "20G", image)
	return s.deviceOf(image)
}

// deviceOf returns a loop device with the content of a file, which lasts until the test ends.
func (s *site) deviceOf(image string) string {
	s.t.Helper()
	out, err := exec.Command("losetup", "--find", "--show", image).Output()
	e2e.Must(s.t, err)
	f, err := os.Open(strings.TrimSpace(string(out)))
	e2e.Must(s.t, err)
	s.t.Cleanup(func() { _ = f.Close() })
	system(s.t, "losetup", "--detach", f.Name()) // takes effect at the last close
	return f.Name()
}

// breakDisk makes every access to a file system fail.
func (m *machine) breakDisk(dir string) {
	m.t.Helper()
	f, err := os.Open(m.path(dir))
	e2e.Must(m.t, err)
	e2e.Must(m.t, unix.IoctlSetPointerInt(int(f.Fd()), fsShutdown, fsShutdownNoLogFlush))
	e2e.Must(m.t, f.Close())
}

// awaitDisks waits until the cluster is healthy and has exactly these disks, given as MACHINE:DIR in the order of their ids.
func (m *machine) awaitDisks(want string) {
	m.t.Helper()
	eventually(m.t, "the disks "+want, func() error {
		var all []struct{ Location struct{ Machine, Dir string } }
		out, _, err := m.try("ashlar chunkserver list -o json")
		if err != nil {
			return err
		}
		e2e.Must(m.t, json.Unmarshal([]byte(out), &all))
		var got []string
		for _, c := range all {
			got = append(got, c.Location.Machine+":"+c.Location.Dir)
		}
		if strings.Join(got, " ") != want {
			return fmt.Errorf("the cluster has %q", got)
		}
		return nil
	})
	m.awaitHealthy()
}

func (m *machine) diskCommandFails(line, why string) {
	m.t.Helper()
	if _, stderr, err := m.try(line); err == nil || !strings.Contains(stderr, why) {
		m.t.Fatalf("%s: want an error with %q, got %v", line, why, err)
	}
}

// TestFaultReplacedDisks replaces, moves and removes disks of three machines with one disk each, under verified load. It
// uses devices without serial numbers, and mostly the commands of release 0.4.0.
func TestFaultReplacedDisks(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	a := m2.blankDevice("a")
	b := m2.blankDevice("b")
	c := m3.blankDevice("c")
	var first struct {
		Tokens []string `json:"join_tokens"`
	}
	m1.runJSON("ashlar setup --disk /srv/d1", &first)
	m2.run("ashlar setup --join " + first.Tokens[0] + " --disk " + a + " --format")
	m3.run("ashlar setup --join " + first.Tokens[1] + " --disk /srv/d1")
	const name = "iqn.2026-12.test:host"
	var binding struct{ Target string }
	m1.run("ashlar volume create db --size 1G")
	m1.runJSON("ashlar volume bind db --no-chap --to "+name, &binding)
	h := attach(t, name, binding.Target, m1.address+":3260")
	m1.awaitDisks("m1:/srv/d1 m2:" + disk1 + " m3:/srv/d1")
	m2.diskCommandFails("ashlar disk remove "+a, "nowhere to go")

	m2.breakDiskForGood(disk1)
	m1.awaitOutput("ashlar status", `(?s)Disk 2 of m2.*(ashlar\s+disk\s+replace\s+2)`)
	// /proc/mounts also lists what the test's own host has mounted.
	unmounted := "! grep disk-1 /etc/ashlar/disks.json && ! grep -e '^" + a + " ' -e ' /srv/ashlar' /proc/mounts"
	m2.run("ashlar disk remove " + disk1 + " && " + unmounted)
	// A chunkserver that runs as root may have saved its scrub in the bare mount point, whose number would then stay unused.
	m2.run("rm -f " + disk1 + "/SCRUB && ashlar disk add " + b + " --format")
	m1.awaitDisks("m1:/srv/d1 m3:/srv/d1 m2:" + disk1)
	h.verify("a failed disk was removed, and then a new one added")
	// If the disk failed soon after its first use, the chunkserver's identity is only in the log of its file system. The
	// first attempt then learns of it too late to offer --erase, and replays the log.
	again := "ashlar disk add " + a + " --format"
	_, stderr, err := m2.try(again)
	if err == nil || !strings.Contains(stderr, "add --erase") && !strings.Contains(stderr, "wipefs --all "+a) {
		t.Fatalf("%s: want an error that says how to erase the disk, got %v", again, err)
	}
	m2.diskCommandFails(again, "add --erase")
	m2.run("! grep " + a + "' ' /proc/mounts && wipefs --all " + a)

	m3.run("sed -i 's/d1.img/pulled.img/' /etc/fstab && sync /etc/fstab /etc")
	cutPower(m3)
	m3.boot()
	m1.awaitOutput("ashlar status", `(?s)Disk 3 of m3.*(ashlar\s+disk\s+replace\s+3)`)
	m3.run("ashlar disk add " + c + " --format && ashlar disk remove 3 --yes")
	m1.awaitDisks("m1:/srv/d1 m2:" + disk1 + " m3:" + disk2)
	h.verify("a new disk was added, and then a missing one removed")

	m2.unplug(a)
	m1.plug(a)
	m1.run("ashlar disk add " + a + " --format --erase")
	m1.run("ashlar disk remove /srv/d1")
	m1.awaitDisks("m2:" + disk1 + " m3:" + disk2 + " m1:" + disk2)
	h.verify("a working disk was drained")

	cutPower(m1, m2, m3)
	for _, m := range []*machine{m1, m2, m3} {
		m.boot()
	}
	m1.awaitHealthy()
	m3.run("ashlar disk remove --force " + c)
	m3.unplug(c)
	m2.plug(c)
	m2.run("ashlar disk add " + c)
	m3.run("mkdir /srv/d2 && ashlar disk add /srv/d2")
	m1.awaitDisks("m2:" + disk1 + " m2:" + disk2 + " m1:" + disk2 + " m3:/srv/d2")
	h.verify("a disk has moved to another machine")
}

// TestDiskAddErase: the data of a removed chunkserver is deleted only with --erase, and no other data is.
func TestDiskAddErase(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	device := m1.blankDevice("a")
	m1.run("ashlar setup --disk /srv/d1")
	m1.run("ashlar disk add " + device + " --format")
	m1.run("ashlar disk remove --keep-data " + device)
	m1.diskCommandFails("ashlar chunkserver show 2", "there is no chunkserver 2")
	m1.diskCommandFails("ashlar disk add "+device, "add --erase")
	m1.run("ashlar disk add " + device + " --erase")
	m1.run("ashlar chunkserver show 3")

	m1.run("ashlar disk remove --force " + device)
	m1.run("ashlar disk add " + device + " --erase")
	m1.run("ashlar chunkserver show 3 && ! ashlar chunkserver show 4")
}
