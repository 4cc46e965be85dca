//go:build e2e

package machines

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// setUpCluster makes a cluster of the machines.
func setUpCluster(first *machine, others ...*machine) {
	first.t.Helper()
	first.run("ashlar setup --disk /srv/d1")
	for _, m := range others {
		m.run("ashlar setup --disk /srv/d1 --join " + strings.TrimSpace(first.run("ashlar machine token")))
	}
}

// awaitPrinted waits until a command succeeds and prints each of the texts.
func (m *machine) awaitPrinted(line string, texts ...string) {
	m.t.Helper()
	eventually(m.t, fmt.Sprintf("%q from %s", texts, line), func() error {
		out, _, err := m.try(line)
		if err == nil && slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(out, s) }) {
			return fmt.Errorf("it prints:\n%s", out)
		}
		return err
	})
}

// TestFaultAllMachinesRenumbered: after a power cut, each machine has the address that another one had.
func TestFaultAllMachinesRenumbered(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	all := []*machine{m1, m2, m3}
	setUpCluster(m1)
	m1.awaitPrinted("ashlar volume create vm-1 --size 1G")
	m2.setUp(m1)
	var binding struct {
		Target  string
		Portals []string
	}
	const name = "iqn.2026-12.dev.ashlar.test:renumbered"
	m1.runJSON("ashlar volume bind vm-1 --no-chap --to "+name, &binding)
	h := attach(t, name, binding.Target, binding.Portals...)
	h.verify("with one replica")
	m3.run("ashlar setup --disk /srv/d1 --join " + strings.TrimSpace(m1.run("ashlar machine token")))
	joined := time.Now()
	m3.awaitHealthy()
	t.Logf("healthy %.1f s after the third join", time.Since(joined).Seconds())
	h.verify("with three replicas")

	cutPower(all...)
	m1.address, m2.address, m3.address = m2.address, m3.address, m1.address
	for _, m := range all {
		m.boot()
	}
	for _, m := range all {
		line := "ashlar setup --address " + m.address
		for _, peer := range all {
			if peer != m {
				line += " --peer " + peer.name + "=" + peer.address
			}
		}
		m.run(line)
	}
	m1.awaitHealthy()
	for _, m := range all {
		m.awaitPrinted("ashlar machine list | tr -s ' '", m1.name+" "+m1.address+" up", m2.name+" "+m2.address+" up", m3.name+" "+m3.address+" up")
		m.awaitPrinted("ashlar gateway list | tr -s ' '", m.name+" "+m.address+":3260 up")
	}
	h.verify("renumbered")
}

// TestFaultMetaserverMovedWhileOff: a machine and a context miss the move of the only metaserver.
func TestFaultMetaserverMovedWhileOff(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	setUpCluster(m1)
	m2.run("ashlar setup --disk /srv/d1 --join " + strings.TrimSpace(m1.run("ashlar machine token --roles chunkserver,gateway")))
	m3.run("ashlar setup --join " + strings.TrimSpace(m1.run("ashlar machine token --roles gateway")))
	if _, stderr, err := m2.try("ashlar volume list"); err == nil || !strings.Contains(stderr, "ashlar context add") {
		t.Errorf("a command on a machine without the role metaserver: %v", err)
	}
	var user struct{ Token string }
	m1.runJSON("ashlar user create anna --role admin", &user)
	m3.run("ashlar context add prod " + user.Token)
	cutPower(m2, m3)
	m1.setAddress(s.address(11))
	m1.run("ashlar setup --address " + m1.address)
	m2.boot()
	m3.boot()

	// The metaserver finds a chunkserver by itself. A machine without one has to be told.
	m1.awaitPrinted("ashlar machine list | tr -s ' '", "m2 "+m2.address+" up")
	if _, stderr, err := m3.try("ashlar volume list --timeout 1s"); err == nil || !strings.Contains(stderr, "--context prod --meta HOST:PORT") {
		t.Errorf("a command with the old address: %v", err)
	}
	m3.run("ashlar volume list --context prod --meta " + m1.address + ":7400")
	m3.run("ashlar setup --meta " + m1.address + ":7400")
	m3.awaitPrinted("ashlar machine list | tr -s ' '", "m3 "+m3.address+" up")
}
