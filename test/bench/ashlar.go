package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// The distances of the first chunkserver's and the first gateway's admin ports from the first metaserver's port in "ashlar dev".
const chunkserverAdminOffset, gatewayAdminOffset = 50, 80

// The numbers of chunkservers: normally, and under the condition nineDisks.
const fewDisks, manyDisks = 3, 9

// twoReplicas is the target whose pool has two replicas.
const twoReplicas = "two-replicas"

// drainMax limits the wait for a chunkserver to give up its empty replicas.
const drainMax = 5 * time.Minute

// startAshlar starts a cluster as a target.
func startAshlar(ctx context.Context, opt options, name, dir string, disks int) (target, error) {
	c, env, err := startCluster(ctx, opt, name, dir, disks)
	if err != nil {
		return target{}, err
	}
	if name != twoReplicas {
		return ashlarTarget(c, env, 3, disks)
	}
	if disks == fewDisks {
		disks = 2
	}
	if err := dropThirdReplica(ctx, c, disks); err != nil {
		return target{}, errors.Join(err, c.Stop())
	}
	return ashlarTarget(c, env, 2, disks)
}

// dropThirdReplica leaves two replicas on so many disks. "ashlar dev" starts at least three, so the third may have to be drained.
func dropThirdReplica(ctx context.Context, c *cluster.Cluster, disks int) error {
	ctx, cancel := context.WithTimeout(ctx, drainMax)
	defer cancel()
	if disks < fewDisks { // first, or the pool would get more copysets
		if _, err := c.Admin(ctx, "disk", "remove", fmt.Sprint(fewDisks), "--anyway"); err != nil {
			return err
		}
	}
	if _, err := c.Admin(ctx, "pool", "set", "default", "--replicas", "2", "--force"); err != nil {
		return err
	}
	for {
		out, err := c.Admin(ctx, "copyset", "list", "-o", "json")
		if err != nil {
			return err
		}
		var copysets []listedCopyset
		if err := json.Unmarshal(out, &copysets); err != nil {
			return err
		}
		if !slices.ContainsFunc(copysets, func(c listedCopyset) bool { return !c.hasTwoOn(disks) }) {
			return nil
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("waiting for two replicas: %w", err)
		}
	}
}

// listedCopyset is an element of "ashlar copyset list".
type listedCopyset struct {
	Peers     []struct{ Chunkserver int }
	Operation *struct{}
}

// hasTwoOn reports whether the copyset stays with two replicas on the first disks.
func (c listedCopyset) hasTwoOn(disks int) bool {
	return c.Operation == nil && len(c.Peers) == 2 && max(c.Peers[0].Chunkserver, c.Peers[1].Chunkserver) <= disks
}

// startCluster starts a cluster of separate processes, with as many copysets as an installed one has. It also returns
// the environment of its daemons.
func startCluster(ctx context.Context, opt options, name, dir string, disks int) (*cluster.Cluster, []string, error) {
	env := []string{fmt.Sprint("ASHLAR_COPYSETS_PER_CHUNKSERVER=", metaserver.Default().CopysetsPerChunkserver)}
	env = append(env, opt.env...)
	if opt.onSmallDisks() {
		env = append(env, smallDiskEnv(opt.ageing.diskMiB*mib)...)
	}
	if isOther(name) {
		env = append(env, strings.Fields(opt.otherEnv)...)
	}
	bin, err := filepath.Abs(opt.program(name))
	if err != nil {
		return nil, nil, err
	}
	if name == "clear" {
		env = append(env, "ASHLAR_IDENTITY_DIR=")
	}
	volume := fmt.Sprintf("demo=%dMiB", opt.size>>20)
	c, err := cluster.Start(ctx, cluster.Options{Binary: bin, Dir: dir, Chunkservers: disks, Volume: volume, Env: env})
	if err != nil {
		return nil, nil, err
	}
	if name == "unencrypted" {
		if _, err := c.Admin(ctx, "cluster", "set", "encrypt-data", "off", "--identity-dir", filepath.Join(dir, "identity")); err != nil {
			return nil, nil, errors.Join(err, c.Stop())
		}
	}
	return c, env, nil
}

// chunkserverFiles returns a pattern that matches name in the folder of each chunkserver of a cluster.
func chunkserverFiles(dir, name string) string { return filepath.Join(dir, "chunkserver-*", name) }

// demoUnit returns the volume of a cluster, at its first gateway.
func demoUnit(c *cluster.Cluster) initiator.Config {
	return initiator.Config{Portal: c.Portals[0], Target: c.Target, LUN: c.LUN, Name: initiatorName}
}

// ashlarTarget describes a running cluster whose daemons normally have env, and whose first disks have the replicas. It stops
// the cluster if it fails.
func ashlarTarget(c *cluster.Cluster, env []string, replicas, disks int) (target, error) {
	pids := map[string][]int{}
	for _, role := range c.Roles("") {
		kind, _, _ := strings.Cut(role, "-")
		pid, err := c.PID(role)
		if err != nil {
			return target{}, errors.Join(err, c.Stop())
		}
		pids[kind] = append(pids[kind], pid)
	}
	pids["chunkserver"] = pids["chunkserver"][:disks]
	meta, err := netip.ParseAddrPort(c.Meta[0])
	if err != nil {
		return target{}, errors.Join(err, c.Stop())
	}
	metricsAt := func(offset int) string {
		return fmt.Sprintf("http://%s:%d/metrics", meta.Addr(), int(meta.Port())+offset)
	}
	t := target{
		unit: demoUnit(c), pids: pids, stop: c.Stop, disks: pids["chunkserver"], replicas: replicas, dir: c.Dir(),
		metrics: metricsAt(gatewayAdminOffset), cluster: c, data: []string{chunkserverFiles(c.Dir(), "store/blocks")},
	}
	for n := range t.disks {
		t.diskMetrics = append(t.diskMetrics, metricsAt(chunkserverAdminOffset+n))
	}
	t.neighbour = func(ctx context.Context) (target, error) { return addNeighbour(ctx, c, t) }
	t.restart = func(ctx context.Context, more ...string) (target, error) {
		if err := c.Stop(); err != nil {
			return target{}, err
		}
		c.SetEnv(slices.Concat(env, more))
		if err := c.Restart(ctx); err != nil {
			return target{}, err
		}
		return ashlarTarget(c, env, replicas, disks)
	}
	return t, nil
}

// addNeighbour creates a second volume with a target of its own. The result is t with that unit.
func addNeighbour(ctx context.Context, c *cluster.Cluster, t target) (target, error) {
	t.unit.Target += "-neighbour"
	t.unit.LUN = 0
	t.stop = func() error { return nil }
	if _, err := c.Admin(ctx, "volume", "show", "neighbour"); err == nil { // from before a restart
		return t, nil
	}
	for _, args := range [][]string{
		{"volume", "create", "neighbour", "--size", fmt.Sprint(neighbourBytes)},
		{"target", "create", t.unit.Target},
		{"target", "map", t.unit.Target, "--lun", "0", "--volume", "neighbour"},
		{"target", "allow", t.unit.Target, "--initiator", "*"},
	} {
		if _, err := c.Admin(ctx, args...); err != nil {
			return target{}, err
		}
	}
	return t, nil
}
