//go:build e2e

package machines

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// setUpWithTwoPortals sets up three machines with a build. Their gateways each have a portal in two subnets, which it returns.
func (s *site) setUpWithTwoPortals(b build) (machines []*machine, portals []string) {
	second := func(n int) string { return fmt.Sprintf("10.%d.1.%d", s.number, n) }
	system(s.t, "ip", "address", "add", second(100)+"/24", "dev", s.bridge())
	for _, name := range []string{"m1", "m2", "m3"} {
		m := s.add(name)
		install(b, m)
		m.run("ip address add " + second(m.number) + "/24 dev eth0")
		line := fmt.Sprintf("ashlar setup --disk /srv/d1 --address %s --portal %[1]s --portal %s", m.address, second(m.number))
		if len(machines) > 0 {
			line += " --join " + machines[0].newToken("")
		}
		m.run(line)
		machines = append(machines, m)
		portals = append(portals, m.portal(), second(m.number)+":3260")
	}
	machines[0].awaitEtcd("m1 m2 m3")
	machines[0].awaitHealthy()
	return machines, portals
}

// TestFaultHypervisors attaches 16 hosts to 20 volumes with two commands. They keep their locks and their data through a rolling
// downgrade to the previous release, the upgrade from there, and the loss of the active metaserver's machine.
func TestFaultHypervisors(t *testing.T) {
	s := newSite(t)
	release := s.release(previousCommit, "E2E_PREVIOUS_BINARY")
	machines, portals := s.setUpWithTwoPortals(release) // a new cluster of this build would be at a level that excludes the release
	c := &installed{t: t, machines: machines}
	c.upgrade("the first upgrade", s.current(), "", func() {})
	m1 := machines[0]

	cfg := load.HypervisorsConfig{Portals: portals, Datastores: 16, ClusterDisks: 4, Every: 3 * time.Second}
	var volumes []string
	for i := range 20 {
		volumes = append(volumes, fmt.Sprint("ds", i))
		m1.run("ashlar volume create --size 1G --timeout 3m " + volumes[i])
	}
	for i := range 16 {
		cfg.Hosts = append(cfg.Hosts, fmt.Sprint("iqn.2026-12.com.example:host-", i))
	}
	var group struct{ IQN string }
	m1.runJSON("ashlar target create farm --no-chap --host "+strings.Join(cfg.Hosts, " --host "), &group)
	m1.run("ashlar target map farm " + strings.Join(volumes, " "))
	cfg.Target = group.IQN

	hosts := load.NewHypervisors(cfg)
	t.Cleanup(hosts.Close)
	awaitPaths := func(n int) {
		eventually(t, "an optimized path for each host", func() error { return hosts.CheckPaths(t.Context(), n) })
	}
	survived := func(what string, paths int) {
		t.Helper()
		awaitPaths(paths)
		ctx, cancel := context.WithTimeout(t.Context(), hangGuard)
		defer cancel()
		e2e.Must(t, hosts.AwaitRound(ctx))
		t.Logf("%s: at most %.1f s between two heartbeats, %d logins so far", what, hosts.Pause().Seconds(), hosts.Logins())
	}
	awaitPaths(6)
	e2e.Must(t, hosts.Start(t.Context()))
	survived("the start", 6)
	var sessions []struct{}
	m1.runJSON("ashlar session list", &sessions)
	if len(sessions) != 96 {
		awaitPaths(6)
		t.Fatalf("%d sessions; lost paths: %q", len(sessions), hosts.LostPaths())
	}

	logins := hosts.Logins()
	c.upgrade("the downgrade", release, "", func() {})
	survived("the downgrade", 6)
	c.upgrade("the upgrade", s.current(), "", func() {})
	survived("the upgrade", 6)
	m1.retry("ashlar cluster upgrade finish")
	m1.retry("ashlar cluster settings | grep 'Encrypt data: *on'")
	survived("the end of the upgrade", 6)
	if n := hosts.Logins(); n != logins {
		t.Fatalf("%d new logins during the downgrade and the upgrade; lost paths: %q", n-logins, hosts.LostPaths())
	}

	m1.awaitHealthy()
	cutPower(c.active())
	survived("the loss of a machine", 4)
	ctx, cancel := context.WithTimeout(t.Context(), hangGuard)
	defer cancel()
	e2e.Must(t, hosts.Stop(ctx))
}
