// Command scale measures a cluster with many volumes and many hosts on this machine.
//
//	go run ./test/bench/scale [flags]          make bench NAME=scale ARGS="-volumes 1000 -sessions 500"
//
// It starts "ashlar dev --separate" with one gateway, three chunkservers and one metaserver. For each number of volumes, a tenth as many
// targets with ten LUNs each, it has a row:
//
//	change       a LUN is mapped until the gateway has confirmed it: median and longest of 20
//	list         "ashlar volume list", all of it
//	discover     SendTargets=All, until the last target
//	serves       the gateway is killed and started, until a host has logged in and read
//	memory       resident, of the metaserver and the gateway
//
// Then it has a row for each number of sessions. One host makes 4 KiB writes, one at a time for 5 s, while the others
// are logged in and idle. The row has their latency and the gateway's resident memory.
//
// With -allowed it has a row for each number of access entries, made on four targets, 32 at a time: how long that took, and
// the largest size of etcd's file meanwhile.
//
// With -apply it measures only site files, each on a new cluster: "ashlar apply" of that many volumes in host groups of 50, its
// second run, and "ashlar config show".
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const (
	lunsPerTarget = 10
	changes       = 20
	callTimeout   = time.Minute
	atOnce        = 16 // calls that make volumes
)

func main() { harness.Main("scale", run) }

func run(ctx context.Context, args []string) error {
	var binary string
	f := harness.Flags("scale", &binary)
	volumes := f.String("volumes", "100,1000,10000", "numbers of volumes, rising")
	sessions := f.String("sessions", "10,2000", "numbers of sessions, rising")
	allowed := f.String("allowed", "", "numbers of initiators to allow, such as 10000")
	applied := f.String("apply", "", "numbers of volumes in a site file, such as 1000,10000")
	if err := f.Parse(args); err != nil {
		return err
	}
	perVolumes, err := harness.Numbers(*volumes)
	if err != nil {
		return err
	}
	perSessions, err := harness.Numbers(*sessions)
	if err != nil {
		return err
	}
	perAllowed, err := harness.Numbers(*allowed)
	if err != nil {
		return err
	}
	perApplied, err := harness.Numbers(*applied)
	if err != nil {
		return err
	}
	options := cluster.Options{Binary: binary, Volume: "demo=64MiB"}
	if len(perApplied) > 0 {
		return table(ctx, perApplied, "volumes", "apply | again | config show", func(ctx context.Context, n int) error { return applySite(ctx, options, n) })
	}
	return harness.WithCluster(ctx, "scale", options, func(c *cluster.Cluster, admin metav1.AdminClient) error {
		b := &bench{c: c, admin: admin}
		return errors.Join(
			table(ctx, perVolumes, "volumes", "change | longest | list | discover | serves | metaserver | gateway", b.volumes),
			table(ctx, perSessions, "sessions", "4 KiB write p50 | p99 | gateway", b.sessions),
			table(ctx, perAllowed, "allowed", "time | etcd", b.allowed),
		)
	})
}

// table measures each size and prints a row for it.
func table(ctx context.Context, sizes []int, of, columns string, measure func(context.Context, int) error) error {
	if len(sizes) == 0 {
		return nil
	}
	fmt.Printf("\n| %s | %s |\n%s|\n", of, columns, strings.Repeat("|---", strings.Count(columns, "|")+2))
	for _, n := range sizes {
		if err := measure(ctx, n); err != nil {
			return fmt.Errorf("%d %s: %w", n, of, err)
		}
	}
	return nil
}

type bench struct {
	c     *cluster.Cluster
	admin metav1.AdminClient
	made  int // volumes
	hosts []*host
}

func targetName(n int) string { return fmt.Sprintf("iqn.2026-12.dev.ashlar:scale-%05d", n) }

// volumes makes the cluster have n volumes and measures it.
func (b *bench) volumes(ctx context.Context, n int) error {
	if err := b.grow(ctx, n); err != nil {
		return err
	}
	var took []time.Duration
	for i := range changes {
		d, err := timed(func() error { return b.remap(ctx, i%2 == 0) })
		if err != nil {
			return err
		}
		took = append(took, d)
	}
	slices.Sort(took)
	list, err := timed(func() error { _, err := b.c.AdminUntil(ctx, "volume", "list", "-o", "json"); return err })
	if err != nil {
		return err
	}
	found := 0
	discover, err := timed(func() (err error) { found, err = discover(ctx, b.c.Portals[0]); return err })
	if err != nil {
		return err
	}
	if want := (b.made+lunsPerTarget-1)/lunsPerTarget + 1; found < want {
		return fmt.Errorf("discovery tells %d targets, there are %d", found, want)
	}
	serves, err := timed(func() error { return b.restartGateway(ctx) })
	if err != nil {
		return err
	}
	fmt.Printf("| %d | %v | %v | %v | %v | %v | %s | %s |\n", n, ms(took[len(took)/2]), ms(took[len(took)-1]), ms(list), ms(discover), ms(serves),
		b.memory("metaserver"), b.memory("gateway"))
	return nil
}

// grow makes volumes up to n, and maps each.
func (b *bench) grow(ctx context.Context, n int) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(atOnce)
	for t := (b.made + lunsPerTarget - 1) / lunsPerTarget; t*lunsPerTarget < n; t++ {
		g.Go(func() error { return b.target(ctx, t, min(n-t*lunsPerTarget, lunsPerTarget)) })
	}
	b.made = n
	return g.Wait()
}

// target makes a target with volumes.
func (b *bench) target(ctx context.Context, t, luns int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*callTimeout)
	defer cancel()
	iqn := targetName(t)
	if _, err := b.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn}); err != nil {
		return err
	}
	for l := range luns {
		name := harness.VolumeName(t*lunsPerTarget + l)
		if _, err := b.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: name, Size: 1 << 30}); err != nil {
			return err
		}
		if _, err := b.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Lun: uint32(l), Volume: name}); err != nil {
			return err
		}
	}
	_, err := b.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}})
	return err
}

// remap maps the first volume in the demo target too, or ends that.
func (b *bench) remap(ctx context.Context, on bool) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	const lun = 200
	if !on {
		_, err := b.admin.UnmapLUN(ctx, &metav1.UnmapLUNRequest{Iqn: b.c.Target, Lun: lun, Confirmed: new(true)})
		return err
	}
	t, err := b.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: b.c.Target, Lun: lun, Volume: harness.VolumeName(0)})
	if err == nil && len(t.GetPendingGateways()) > 0 {
		err = fmt.Errorf("gateways %v did not confirm", t.GetPendingGateways())
	}
	return err
}

// restartGateway returns when the gateway serves again.
func (b *bench) restartGateway(ctx context.Context) error {
	role := b.c.Roles("gateway")[0]
	if err := b.c.Kill(role); err != nil {
		return err
	}
	if err := b.c.StartRole(ctx, role); err != nil {
		return err
	}
	for end := time.Now().Add(callTimeout); ; time.Sleep(20 * time.Millisecond) {
		h, err := login(ctx, b.c.Portals[0], b.c.Target, 0)
		if err == nil {
			defer h.Close()
			return h.write(0)
		}
		if time.Now().After(end) {
			return err
		}
	}
}

// memory returns the resident memory of the processes of a role.
func (b *bench) memory(role string) string {
	total := 0
	for _, pid := range b.c.PIDs(role) {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			return err.Error()
		}
		for line := range strings.Lines(string(text)) {
			if rest, ok := strings.CutPrefix(line, "VmRSS:"); ok {
				kib, _ := strconv.Atoi(strings.TrimSuffix(strings.TrimSpace(rest), " kB"))
				total += kib
			}
		}
	}
	return fmt.Sprintf("%d MiB", total>>10)
}

func timed(f func() error) (time.Duration, error) {
	began := time.Now()
	err := f()
	return time.Since(began), err
}

func ms(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
