//go:build e2e

package machines

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// reinstall gives a machine that is off a new system disk, and turns it on. Of the block devices, it sees only the given ones.
func (m *machine) reinstall(devices ...string) {
	m.t.Helper()
	image := filepath.Join(m.dir, "system.img")
	e2e.Must(m.t, os.Remove(image))
	makeImage(m.t, image)
	m.devices = devices
	m.boot()
}

// printedJoin follows the status of the cluster, and returns the join command to which it leads.
func (m *machine) printedJoin() string {
	m.t.Helper()
	status := m.awaitOutput("ashlar status --verbose", `(?s).*data\s+disks\s+\(ashlar machine token\s+prints.*`)
	harmless := regexp.MustCompile(`data\s+disks\s+\((ashlar machine token)\s+prints`).FindStringSubmatchIndex(status)
	if harmful := regexp.MustCompile(`ashlar (cluster salvage|machine remove)|--force`).FindStringIndex(status); harmful != nil && harmful[0] < harmless[0] {
		m.t.Errorf("the status names a harmful command first:\n%s", status)
	}
	return regexp.MustCompile(`ashlar setup --join \S+`).FindString(m.onTerminal(status[harmless[2]:harmless[3]]))
}

// recoverAsPrinted runs the command that the status names when etcd has lost its quorum.
func (m *machine) recoverAsPrinted() {
	m.t.Helper()
	command := m.awaitOutput("ashlar status --timeout 5s", `[Rr]un\s+(ashlar\s+recover)`)
	if out := m.run(strings.Join(strings.Fields(command), " ") + " --yes"); !strings.Contains(out, "ashlar machine token") {
		m.t.Errorf("the recovery does not say how a reinstalled machine returns:\n%s", out)
	}
}

// registrations are what must survive the reinstallation of machines.
type registrations struct {
	Chunkservers []struct {
		ID                  uint64
		Zone, Pool, Address string
	}
	Gateways []struct {
		Name    string
		TPGT    int
		Portals []string
	}
}

func (m *machine) registrations() (all registrations) {
	m.t.Helper()
	m.runJSON("ashlar cluster status", &all)
	if len(all.Chunkservers) == 0 || len(all.Gateways) == 0 || all.Gateways[0].TPGT == 0 {
		m.t.Fatalf("the status has %+v", all)
	}
	return all
}

// withVolume returns a host that has written to a new volume.
func (m *machine) withVolume() *host {
	m.t.Helper()
	const initiator = "iqn.1993-08.org.debian:01:abc"
	m.run("ashlar volume create v --size 1G")
	var binding struct{ Target string }
	m.runJSON("ashlar volume bind v --no-chap --to "+initiator, &binding)
	h := attach(m.t, initiator, binding.Target, m.address+":3260")
	h.verify("the start")
	h.stop()
	return h
}

// TestReinstallFirstOfTwo: the machine with the only vote in etcd and the only replicas gets a new system and host name.
func TestReinstallFirstOfTwo(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	device := m1.blankDevice("data")
	m1.setup("--zone rack-1 --portal "+m1.address+":3261 --format --disk "+device, "created")
	m1.run("ashlar volume create first --size 16M") // with two disks, the pool would refuse its first volume
	m2 := s.add("m2").setUp(m1)
	m2.awaitEtcd("m1 m2*")
	h := m2.withVolume()
	before := m2.registrations()
	cutPower(m1)
	m1.name = "debian"
	m1.reinstall(device)

	m2.recoverAsPrinted()
	join := m2.printedJoin()
	_, refusal, _ := m1.try(join)
	proposal := regexp.MustCompile(`the disks of m1, which is down: add "(.*)"`).FindStringSubmatch(refusal)
	if proposal == nil {
		t.Fatalf("setup does not propose the disk: %s", refusal)
	}
	m1.run(join + " --format " + proposal[1])
	h.start()
	h.verify("the reinstallation")
	m2.awaitEtcd("m1* m2")
	if after := m2.registrations(); !reflect.DeepEqual(before, after) {
		t.Errorf("the daemons were %+v, and are %+v", before, after)
	}
}

// TestReinstallTwoOfThree: two machines get new systems at once. One has a new address, and its join is interrupted.
func TestReinstallTwoOfThree(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1").setUp(nil)
	m2 := s.add("m2").setUp(m1)
	m3 := s.add("m3").setUp(m1)
	m3.awaitHealthy()
	h := m3.withVolume()
	cutPower(m1, m2)
	m1.reinstall()
	m2.address = s.address(9)
	m2.reinstall()

	m3.recoverAsPrinted()
	m1.run(m3.printedJoin())
	join := m3.printedJoin()
	m2.interrupt(join, kill9, "Preparing disk")
	m2.run(join)
	h.start()
	h.verify("the reinstallation")
	m3.awaitEtcd("m1 m2 m3")
	m3.awaitHealthy()
	if all := m3.registrations(); len(all.Chunkservers) != 3 || len(all.Gateways) != 3 || all.Chunkservers[1].Address != m2.address+":7500" {
		t.Errorf("the daemons are %+v", all)
	}
}
