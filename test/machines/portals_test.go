//go:build e2e

package machines

import (
	"fmt"
	"strings"
	"testing"
)

// TestJoinChoosesPortal: a machine that joins without --portal serves the hosts' network, or warns that it cannot. The
// status names setup before it has run, and after the machine has lost its address.
func TestJoinChoosesPortal(t *testing.T) {
	s := newSite(t)
	m1 := s.add("m1")
	m2 := s.add("m2")
	m3 := s.add("m3")
	portal := func(m *machine) string { return fmt.Sprintf("10.%d.1.%d", s.number, m.number) }
	for _, m := range []*machine{m1, m2} {
		m.run("ip address add " + portal(m) + "/24 dev eth0")
	}
	m1.refuses("timeout 10 ashlar status", "this machine is not set up: run ashlar setup")
	m1.refuses("ashlar volume list --timeout 300ms", "run ashlar setup")
	tokens := m1.setup("--disk /srv/d1 --address "+m1.address+" --portal "+portal(m1), "created").Tokens

	if out := m2.run("ashlar setup --disk /srv/d1 --join " + tokens[0] + " 2>&1"); !strings.Contains(out, "Serving hosts at "+portal(m2)+":3260,") {
		t.Errorf("m2 has not said which portal it has chosen:\n%s", out)
	}
	m1.run("ashlar gateway list | grep -F " + portal(m2) + ":3260")
	if out := m3.run("ashlar setup --disk /srv/d1 --join " + tokens[1] + " 2>&1"); !strings.Contains(out, "has no address in the network of the portals") {
		t.Errorf("m3 has not warned:\n%s", out)
	}

	m3.setAddress(s.address(13))
	if _, stderr, _ := m3.try("ashlar status --timeout 300ms"); !strings.Contains(stderr, "run ashlar setup --address NEW") {
		t.Errorf("the status on a machine that has moved says:\n%s", stderr)
	}
}

// TestPortalWithoutAddress: a machine that boots without the address of one portal serves the other, says so, and serves
// both when the address arrives.
func TestPortalWithoutAddress(t *testing.T) {
	s := newSite(t)
	m := s.add("m1")
	second := fmt.Sprintf("10.%d.1.%d", s.number, m.number)
	m.run("ip address add " + second + "/24 dev eth0")
	m.setup("--disk /srv/d1 --address "+m.address+" --portal "+m.address+" --portal "+second, "created")
	const host = "iqn.2026-12.test:host"
	m.retry("ashlar volume create db --size 1G")
	m.run("ashlar volume bind db --no-chap --to " + host)
	serves := func(portal string) { m.retry("iscsi-ls -i " + host + " iscsi://" + portal) }
	m.run("ip address del " + second + "/24 dev eth0")
	cutPower(m)
	m.boot()
	m.run("! ip address | grep -F " + second)

	serves(m.address)
	m.retry("ashlar status --alarms | grep -F " + second)
	m.run("ip address add " + second + "/24 dev eth0")
	serves(second)
	m.retry("! ashlar status --alarms | grep -F " + second)
}
