//go:build e2e

package machines

import (
	"path/filepath"
	"strings"
	"testing"
)

// takeImages replaces disks of a machine with copies of those of another one, which must be off.
func (m *machine) takeImages(from *machine, images ...string) {
	m.t.Helper()
	m.kill()
	for _, image := range images {
		system(m.t, "cp", "--sparse=always", filepath.Join(from.dir, image), filepath.Join(m.dir, image))
	}
	const ownDisk = `cd "$0" && mount -o loop system.img system && sed -i "s|$1/|$0/|" system/etc/fstab && umount system`
	system(m.t, "unshare", "--mount", "sh", "-c", ownDisk, m.dir, from.dir)
	m.boot()
}

// TestClonedSystemDisk: copies of a machine disturb neither the cluster nor their original, and join after a reset.
func TestClonedSystemDisk(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	m2 := s.add("m2").setUp(m1)
	m1.awaitEtcd("m1 m2*")
	withDisk, withoutDisk := s.add("m3"), s.add("m4")
	cutPower(m2)
	withDisk.takeImages(m2, "system.img", "d1.img")
	withoutDisk.takeImages(m2, "system.img")

	// While the original is off, the copies only wait.
	withDisk.awaitLog("the machine does not have the address " + m2.address)
	withDisk.refusesSetup("--reset", "if this is a copy, start the original")
	withoutDisk.onTerminal("! ashlar setup --address "+withoutDisk.address, "no")
	withoutDisk.refusesSetup("--address "+withoutDisk.address, "add --yes")
	m1.awaitPrinted("ashlar machine list | tr -s ' '", "m2 "+m2.address+" down")

	m2.boot()
	m1.awaitPrinted("ashlar machine list | tr -s ' '", "m2 "+m2.address+" up")
	const copied = "this is a copy of m2"
	join := "--disk /srv/d1 --join " + m1.newToken("")
	for _, flags := range []string{"", join, "--address " + withDisk.address, "--force --address " + withDisk.address} {
		withDisk.refusesSetup(flags, copied, "ashlar setup --reset")
	}
	withDisk.refusesCommand("ashlar recover --yes", copied)
	withDisk.awaitOutput("ashlar status", "This is a copy of m2")

	// An address that is changed behind the back of setup starts no daemon either.
	withoutDisk.run("sed -i 's/" + m2.address + "/" + withoutDisk.address + "/' /etc/ashlar/machine.yaml")
	withoutDisk.awaitLog(copied)
	withoutDisk.run("! ss -Hltn | grep .")

	// A copy that has seen its original stays one.
	withDisk.awaitLog(copied)
	cutPower(m2)
	withDisk.refusesSetup("--address "+withDisk.address, copied)
	reset := withDisk.setup("--reset", "reset")
	m2.boot()
	withoutDisk.setup("--reset", "reset")
	m1.awaitPrinted("ashlar machine list | tr -s ' '", "m2 "+m2.address+" up")
	m1.awaitEtcd("m1 m2*")

	withDisk.refusesSetup(join, "this disk is a copy")
	for _, line := range reset.Next {
		if strings.Contains(line, "machine remove") {
			t.Errorf("the reset says: %s", line)
		} else if strings.HasPrefix(line, " ") {
			withDisk.run(line)
		}
	}
	withDisk.setup(join, "joined")
	m1.awaitEtcd("m1 m2 m3")
	m1.awaitHealthy()
}

// TestMistypedAddress: a machine does not take its own daemons, which still run at the former address, for an original.
func TestMistypedAddress(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	mistyped := m1.address + "0"
	m1.run("sed -i 's/" + m1.address + "/" + mistyped + "/' /etc/ashlar/machine.yaml")
	m1.retry("grep 'the machine does not have the address " + mistyped + "' /var/log/ashlar/machine.log")
	m1.run("sed -i 's/" + mistyped + "/" + m1.address + "/' /etc/ashlar/machine.yaml")
	m1.run("! grep 'this is a copy' /var/log/ashlar/machine.log")
	m1.awaitPrinted("ashlar machine list | tr -s ' '", "m1 "+m1.address+" up")
}

// TestClonedGateway: a machine with only a gateway has no daemon that presents a certificate.
func TestClonedGateway(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	m2, clone := s.add("m2"), s.add("m3")
	m2.setup("--join "+m1.newToken("--roles gateway"), "joined")
	cutPower(m2)
	clone.takeImages(m2, "system.img")
	m2.boot()
	clone.awaitLog("this is a copy of m2")
	clone.refusesSetup("--address "+clone.address, "this is a copy of m2")
	clone.setup("--reset", "reset")
	clone.setup("--join "+m1.newToken("--roles gateway"), "joined")
	m1.awaitPrinted("ashlar machine list | tr -s ' '", "m2 "+m2.address+" up", "m3 "+clone.address+" up")
}

// TestJoinWithDiskOfDeadMachine: a new machine joins with the disk of one that has just failed, first in its place, and then
// under a name of its own.
func TestJoinWithDiskOfDeadMachine(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	m2 := s.add("m2").setUp(m1)
	m3 := s.add("m3").setUp(m1)
	m1.awaitHealthy()
	h := m1.withVolume()
	m4, m5 := s.add("m4"), s.add("m5")

	join := "--join " + m1.newToken("")
	cutPower(m3)
	m4.takeImages(m3, "d1.img")
	m4.refusesSetup(join, `the disks of m3, which is down: add "--disk /srv/d1"`)
	if next := strings.Join(m4.setup(join+" --disk /srv/d1", "joined").Next, "\n"); !strings.Contains(next, "has taken the place of m3") {
		t.Errorf("the join says nothing about m3: %s", next)
	}
	m1.awaitEtcd("m1 m2 m3")
	m1.awaitHealthy()

	join = "--join " + m1.newToken("")
	cutPower(m2)
	m5.takeImages(m2, "d1.img")
	next := m5.setup(join+" --disk /srv/d1 --name m5", "joined").Next
	if remove := next[len(next)-1]; remove != "  ashlar machine remove m2" {
		t.Fatalf("the join ends with %q", remove)
	}
	m5.run(next[len(next)-1])
	m1.awaitHealthy()
	h.start()
	h.verify("both joins")
	if all := m1.registrations(); len(all.Chunkservers) != 3 || all.Chunkservers[2].ID != 3 {
		t.Errorf("the daemons are %+v", all)
	}
}
