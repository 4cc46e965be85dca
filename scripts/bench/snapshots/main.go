// Command snapshots measures the pause that a snapshot's write barrier causes and the cost of snapshots, on this machine.
//
//	go run ./scripts/bench/snapshots [flags]          make bench-snapshots ARGS="-volumes 1,16"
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
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/scripts/e2e/cluster"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "snapshots:", err)
		os.Exit(1)
	}
}

type bench struct {
	c     *cluster.Cluster
	admin metav1.AdminClient
}

func run(ctx context.Context, args []string) (err error) {
	f := flag.NewFlagSet("snapshots", flag.ContinueOnError)
	binary := f.String("binary", "bin/ashlar", "the program to measure")
	volumes := f.String("volumes", "1,16,64", "numbers of volumes in a cut")
	cuts := f.Int("cuts", 100, "cuts for each number of volumes")
	turns := f.Int("turns", 4, "turns of the random writes; 0: none")
	if err := f.Parse(args); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "ashlar-snapshots-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // the folder is temporary
	path, err := filepath.Abs(*binary)
	if err != nil {
		return err
	}
	c, err := cluster.Start(ctx, cluster.Options{Binary: path, Dir: dir, Volume: "demo=64MiB", Metaservers: 2, Gateways: 2})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	meta, err := metaclient.Dial(c.Meta, metaclient.Options{})
	if err != nil {
		return err
	}
	defer meta.Close()
	b := &bench{c: c, admin: meta.Admin()}
	if *turns > 0 {
		if err := b.cost(ctx, *turns); err != nil {
			return err
		}
	}
	fmt.Print("\n| volumes | copysets | during | writes | p50 | p99 | longest | command p50 |\n|---|---|---|---|---|---|---|---|\n")
	for text := range strings.FieldsFuncSeq(*volumes, func(r rune) bool { return r == ',' }) {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return fmt.Errorf("-volumes: %q is not a number of 1 or more", text)
		}
		if err := b.pause(ctx, n, *cuts); err != nil {
			return fmt.Errorf("%d volumes: %w", n, err)
		}
	}
	return nil
}
