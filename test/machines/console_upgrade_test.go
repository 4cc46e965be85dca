//go:build e2e

package machines

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// TestConsoleUpgradeFromRelease starts an upgrade in the console of the previous release, and finishes it in this one's, under a
// verified load. One sign-in lasts through it.
func TestConsoleUpgradeFromRelease(t *testing.T) {
	s := newSite(t)
	release := s.release(previousCommit, "E2E_PREVIOUS_BINARY")
	all := []*machine{s.add("m1"), s.add("m2"), s.add("m3")}
	m1 := all[0]
	install(release, all...)
	m1.setUp(nil)
	all[1].setUp(m1)
	all[2].setUp(m1)
	m1.awaitCluster(all...)
	h := m1.withVolume()
	h.start()
	v := m1.adminOfConsole()

	next := s.current()
	install(next, all...)
	v.await("/upgrade", "", "Version "+next.version+" is installed, and ready to start")
	v.submit("/upgrade?step=start", "start", "")
	for _, done := range []string{"[1-3]", "[23]", "3"} { // each machine has its own hang guard
		eventually(t, done+" machines are done", func() error {
			page, err := v.fetch("/upgrade", "")
			if err == nil && !regexp.MustCompile(done+" of 3 machines done").MatchString(page) {
				err = fmt.Errorf("the page is: %s", page)
			}
			return err
		})
	}
	v.await("/upgrade", "", next.version+": done", "Finish the upgrade", "anna (admin)")
	checkRuns(next, all...)
	h.verify("the restarts")

	v.submit("/upgrade?step=finish", "finish", "typed=finish")
	v.await("/upgrade", "", "the newest that its active metaserver supports")
	v.await("/events?kind=upgrade", "", "The feature level was raised")
	if page := v.await("/incidents", "", "Incidents"); strings.Contains(page, "No metadata service was available") {
		t.Errorf("a failover of the upgrade counts as an outage: %s", page)
	}
	h.verify("the upgrade")
}
