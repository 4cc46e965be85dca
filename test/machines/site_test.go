//go:build e2e

package machines

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// site is a subnet with machines. The test process has an address in it, and acts as the hosts.
type site struct {
	t *testing.T
	// number is unique among the sites of a test run.
	number int
	dir    string
	// machines counts the machines that were added.
	machines int
	// withoutProxy is set if an earlier release runs here, whose built-in etcd obeys HTTP_PROXY.
	withoutProxy bool
}

var sites atomic.Int32

func newSite(t *testing.T) *site {
	t.Helper()
	return newNumberedSite(t, int(sites.Add(1)))
}

// newNumberedSite returns a site with known addresses.
func newNumberedSite(t *testing.T, number int) *site {
	t.Helper()
	testenv.Need(t, testenv.Root, "ip")
	s := &site{t: t, number: number, dir: t.TempDir()}
	system(t, "sh", "-c", `ln -L "$0" "$1" 2>/dev/null || cp "$0" "$1"`, e2e.Binary(t), s.program())
	system(t, "ip", "link", "set", "lo", "up")
	// Without an address of its own, the bridge takes that of a port, and the hosts would lose it with that machine.
	system(t, "ip", "link", "add", s.bridge(), "address", fmt.Sprintf("02:00:00:01:%02x:00", number), "type", "bridge")
	t.Cleanup(func() { system(t, "ip", "link", "delete", s.bridge()) })
	system(t, "ip", "address", "add", s.address(100)+"/24", "dev", s.bridge())
	system(t, "ip", "link", "set", s.bridge(), "up")
	return s
}

func (s *site) bridge() string { return fmt.Sprintf("br%d", s.number) }

// address returns the IP address with the given last number.
func (s *site) address(n int) string { return fmt.Sprintf("10.%d.0.%d", s.number, n) }

// cutPower turns machines off at the same moment. They lose everything that they have not synced.
func cutPower(machines ...*machine) {
	for _, m := range machines {
		m.t.Helper()
		system(m.t, "ip", "link", "set", m.link, "down") // nobody sees the disk errors that follow
	}
	for _, m := range machines {
		m.dropUnsynced()
	}
	for _, m := range machines {
		m.kill()
	}
}
