//go:build e2e

package machines

import (
	"testing"
)

// tooOldCommit is that of release 0.5.0, whose clusters need the offline upgrade.
const tooOldCommit = "401a3d5d"

// diskFormat returns the format of the machine's first disk, as its IDENTITY file has it.
func (m *machine) diskFormat() string {
	m.t.Helper()
	return m.run("od -An -tu2 -j8 -N2 /srv/d1/store/IDENTITY | tr -d ' \\n'")
}

// TestFaultOfflineUpgrade installs this release on a running cluster of 0.5.0. Neither an attempt at a rolling upgrade nor a reboot
// harms the cluster, and the old package works again afterwards. The documented steps then upgrade it. A host verifies its data
// throughout. E2E_050_BINARY saves building that release.
func TestFaultOfflineUpgrade(t *testing.T) {
	const initiator, offline = "iqn.1993-08.org.debian:01:abc", "ashlar cluster upgrade finish --offline"
	s := newSite(t)
	old := s.release(tooOldCommit, "E2E_050_BINARY")
	m1, m2, m3 := s.add("m1"), s.add("m2"), s.add("m3")
	machines := []*machine{m1, m2, m3}
	install(old, machines...)
	m1.setUp(nil)
	m2.setUp(m1)
	m3.setUp(m1)
	m1.awaitEtcd("m1 m2 m3")
	m1.awaitHealthy()
	m1.run("ashlar volume create v --size 1G")
	var binding struct{ Target string }
	m1.runJSON("ashlar volume bind v --no-chap --to "+initiator, &binding)
	h := attach(t, initiator, binding.Target, m1.portal(), m2.portal(), m3.portal())
	h.verify("the old release")

	install(s.current(), machines...)
	m1.awaitPlan(s.current())
	m1.refuses(startUpgrade, offline)
	m1.run("ashlar cluster upgrade cancel")
	checkRuns(old, machines...)
	h.verify("the attempt at a rolling upgrade")

	cutPower(m3)
	m3.boot()
	m3.awaitLog("finish --offline")
	m3.refuses(offline+" --timeout 10s", "a metaserver of an earlier release is running")
	m1.retry("ashlar volume create during --size 16M")
	h.verify("the reboot among old daemons")
	if got := m3.diskFormat(); got != "5" {
		t.Fatalf("the reboot has changed the disk to format %s", got)
	}

	install(old, m3)
	cutPower(m3)
	m3.boot()
	m1.awaitHealthy()
	h.verify("the way back")

	// The administrator forgets m3 at first.
	h.stop()
	install(s.current(), machines...)
	for _, m := range []*machine{m1, m2} {
		m.stopDaemons()
	}
	for _, m := range []*machine{m1, m2} {
		m.startService()
	}
	m1.awaitOutput(offline+" --timeout 10s", "earlier release")
	m3.stopDaemons()
	m3.startService()
	m1.run(offline)
	m1.awaitHealthy()
	h.start()
	h.verify("the offline upgrade")
	m1.run("ashlar volume show during")
	m1.retry("ashlar cluster upgrade finish")
	h.verify("the end of the upgrade")
	for _, m := range machines {
		if got := m.diskFormat(); got != "6" {
			t.Errorf("%s has format %s", m.name, got)
		}
	}
}
