// Command snapshots measures the pause that a snapshot's write barrier causes and the cost of snapshots, on this machine.
//
//	go run ./test/bench/snapshots [flags]          make bench NAME=snapshots ARGS="-volumes 1,16"
//
// It starts "ashlar dev --separate" with two gateways, two metaservers and three chunkservers.
//
// The pause: eight writers write 4 KiB at a time to volumes that lie in all copysets (package ring). For each number of
// volumes there is a row without snapshots, one with snapshots, and one for a chunkserver and a metaserver that are killed during a
// hold. Snapshots of each row are checked.
//
// The cost: random writes of 4 KiB at depth 32 to three volumes with 0, 1 and 24 snapshots, alternately. Then one of them is
// exported.
package main

import (
	"context"
	"fmt"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

func main() { harness.Main("snapshots", run) }

type bench struct {
	c     *cluster.Cluster
	admin metav1.AdminClient
}

func run(ctx context.Context, args []string) error {
	var binary string
	f := harness.Flags("snapshots", &binary)
	volumes := f.String("volumes", "1,16,64", "numbers of volumes in a cut")
	cuts := f.Int("cuts", 100, "cuts for each number of volumes")
	turns := f.Int("turns", 4, "turns of the random writes; 0: none")
	if err := f.Parse(args); err != nil {
		return err
	}
	sizes, err := harness.Numbers(*volumes)
	if err != nil {
		return fmt.Errorf("-volumes: %w", err)
	}
	options := cluster.Options{Binary: binary, Volume: "demo=64MiB", Metaservers: 2, Gateways: 2}
	return harness.WithCluster(ctx, "snapshots", options, func(c *cluster.Cluster, admin metav1.AdminClient) error {
		b := &bench{c: c, admin: admin}
		if *turns > 0 {
			if err := b.cost(ctx, *turns); err != nil {
				return err
			}
		}
		fmt.Print("\n| volumes | copysets | during | writes | p50 | p99 | longest | command p50 |\n|---|---|---|---|---|---|---|---|\n")
		for _, n := range sizes {
			if err := b.pause(ctx, n, *cuts); err != nil {
				return fmt.Errorf("%d volumes: %w", n, err)
			}
		}
		return nil
	})
}
