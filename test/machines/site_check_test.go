//go:build e2e

package machines

import "testing"

// TestPowerCutDropsUnsyncedData checks the test machines: otherwise a missing sync in ashlar would go unnoticed.
func TestPowerCutDropsUnsyncedData(t *testing.T) {
	m := newSite(t).add("m1")
	m.run("for d in /etc /srv/d1; do echo synced >$d/a; sync $d/a $d; done; for d in /etc /srv/d1; do echo cached >$d/b; done")
	cutPower(m)
	m.boot()
	if got := m.run("cat /etc/a /srv/d1/a; cat /etc/b /srv/d1/b 2>/dev/null || true"); got != "synced\nsynced\n" {
		t.Errorf("after a power cut the files hold %q", got)
	}
}
