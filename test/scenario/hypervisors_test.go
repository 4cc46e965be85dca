package scenario

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// TestHypervisors attaches 16 hosts to 20 volumes with two commands, fewer with -short. They keep their locks and their data while
// each gateway is restarted, and when the active metaserver's machine is lost. TestFaultHypervisors adds the upgrade, with real processes.
func TestHypervisors(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		s := transcript.New(t)
		s.Must("cluster chunkservers=3 gateways=3 workers=0")
		c := s.Cluster()
		cfg := load.HypervisorsConfig{Datastores: 16, ClusterDisks: 4, Every: 3 * time.Second}
		hostCount := 16
		if testing.Short() {
			hostCount = 4
			cfg.Datastores = 2
			cfg.ClusterDisks = 1
		}
		for i, g := range c.Gateways {
			second := fmt.Sprint("10.8.0.", i+1)
			simnet.Current().NewNode(second, 3260)
			g.Stop()
			g.Config.Portals = append(g.Config.Portals, second+":3260")
			g.Start()
			g.AwaitReady()
			cfg.Portals = append(cfg.Portals, g.Config.Portals...)
		}
		var volumes []string
		for i := range cfg.Datastores + cfg.ClusterDisks {
			volumes = append(volumes, fmt.Sprint("ds", i))
			s.Must("ashlar volume create %s --size 64MiB", volumes[i])
		}
		for i := range hostCount {
			cfg.Hosts = append(cfg.Hosts, fmt.Sprint(hostName, i))
		}
		cfg.Target = strings.TrimSpace(s.Must("ashlar target create farm --no-chap --host %s -o json 2>/dev/null | json iqn", strings.Join(cfg.Hosts, " --host ")))
		s.Must("ashlar target map farm %s", strings.Join(volumes, " "))

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		hosts := load.NewHypervisors(cfg)
		defer hosts.Close()
		defer cancel()
		awaitPaths := func(n int) {
			c.Await("an optimized path for each host", time.Minute, func() error { return hosts.CheckPaths(ctx, n) })
		}
		awaitPaths(6)
		must(t, hosts.Start(ctx))
		must(t, hosts.AwaitRound(ctx))
		s.Must("wait 30s ashlar session list | grep ^gateway | count | grep ^%d$", 6*hostCount)

		for _, g := range c.Gateways {
			g.Stop()
			awaitPaths(4)
			g.Start()
			awaitPaths(6)
		}
		must(t, hosts.AwaitRound(ctx))
		t.Logf("the restarts: at most %v between two heartbeats", hosts.Pause())

		c.Active().Machine.PowerOff()
		awaitPaths(4)
		must(t, hosts.AwaitRound(ctx))
		t.Logf("the loss of a machine: at most %v between two heartbeats", hosts.Pause())
		must(t, hosts.Stop(ctx))
	})
}
