// Command rebuild measures how fast a replaced disk is rebuilt, and what that costs a host, on this machine.
//
//	go run ./test/bench/rebuild [flags]          make bench NAME=rebuild ARGS="-binary OTHER"
//
// It measures the disk's sequential rate, starts "ashlar dev --separate" with three chunkservers, and fills a volume. For
// each row it kills the third chunkserver and restarts it with an empty directory. A rebuild lasts from its first
// operation until every copyset has three voters again. It starts with none of the data in the page cache.
//
// The volume is first written in order. Then every second block is overwritten in random order, so that no two
// neighboring blocks are adjacent on disk. The host reads and writes 4 KiB at random, half each, on a second volume.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

const (
	block = 4096
	mib   = 1 << 20
	// hostBytes is the size of the host's volume.
	hostBytes = 64 * mib
	// beforeTime is how long the host is measured before a rebuild.
	beforeTime = 3 * time.Second
)

func main() { harness.Main("rebuild", run) }

type bench struct {
	binary, profiles     string
	mib, copysets, depth int
	pause                time.Duration
	fragmented           bool

	c       *cluster.Cluster
	admin   metav1.AdminClient
	clients []*load.Client
	// disk is the lower of the disk's sequential read and write rates, in bytes per second.
	disk float64
}

func (b *bench) parse(args []string) (err error) {
	f := harness.Flags("rebuild", &b.binary)
	f.IntVar(&b.mib, "mib", 1024, "data to rebuild, in MiB; the disk in $TMPDIR needs six times as much")
	f.IntVar(&b.copysets, "copysets", 12, "copysets per chunkserver")
	f.IntVar(&b.depth, "depth", 4, "queue depth of the host; 0 skips the rows with a host")
	f.DurationVar(&b.pause, "pause", 0, "pause after each request of the host, for a light load")
	f.BoolVar(&b.fragmented, "fragmented", true, "also measure fragmented data")
	f.StringVar(&b.profiles, "profiles", "", "directory for CPU profiles of the chunkservers, of the first 3 s of each rebuild")
	if err := f.Parse(args); err != nil {
		return err
	}
	if b.mib < 1 || b.copysets < 1 || b.depth < 0 {
		return errors.New("-mib and -copysets must be at least 1, and -depth at least 0")
	}
	b.binary, err = filepath.Abs(b.binary)
	return err
}

func run(ctx context.Context, args []string) error {
	b := &bench{}
	if err := b.parse(args); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "ashlar-rebuild-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // the directory is temporary
	write, read, err := sequentialRates(filepath.Join(dir, "sequential"), b.mib)
	if err != nil {
		return err
	}
	b.disk = min(write, read)
	fmt.Printf("%s, %d MiB in %d copysets\ndisk: sequential write %.0f MiB/s, read %.0f MiB/s; a copy within it at most %.0f MiB/s\n",
		b.binary, b.mib, b.copysets, write/mib, read/mib, 1/(1/write+1/read)/mib)
	options := cluster.Options{Binary: b.binary, Volume: "demo=64MiB", Env: []string{
		"ASHLAR_DOWN_AFTER=2s", "ASHLAR_COMPACTION_RATE_MAX_BYTES=0", fmt.Sprint("ASHLAR_COPYSETS_PER_CHUNKSERVER=", b.copysets),
	}}
	return harness.WithCluster(ctx, "rebuild", options, func(c *cluster.Cluster, admin metav1.AdminClient) error {
		b.c = c
		b.admin = admin
		defer func() {
			for _, c := range b.clients {
				c.Close()
			}
		}()
		return b.table(ctx)
	})
}

// table writes the data and prints the rows.
func (b *bench) table(ctx context.Context) error {
	session, err := b.filled(ctx, "host", hostBytes)
	if err != nil {
		return err
	}
	bulk, err := b.filled(ctx, "bulk", uint64(b.mib)*mib)
	if err != nil {
		return err
	}
	fmt.Print("\n| data | host | MiB/s | share of the disk's rate | chunkservers' CPU s/GiB | host before: IOPS, p50, p99 | during | relative p99 |\n",
		"|---|---|---|---|---|---|---|---|\n")
	if err := b.rows(ctx, "sequential", session); err != nil || !b.fragmented {
		return err
	}
	if err := fragment(ctx, bulk, b.mib*mib/block); err != nil {
		return err
	}
	return b.rows(ctx, "fragmented", session)
}

// rows measures a rebuild without and with the host.
func (b *bench) rows(ctx context.Context, data string, s *initiator.Session) error {
	idle, err := b.rebuild(ctx, data+"-idle", func() {})
	if err != nil {
		return err
	}
	fmt.Printf("| %s | idle | %.0f | %.2f | %.1f | | | |\n", data, idle.rate()/mib, idle.rate()/b.disk, idle.cpu.Seconds()/float64(idle.bytes)*(1<<30))
	if b.depth == 0 {
		return nil
	}
	h := host.Start(ctx, s, hostBytes, b.depth, b.pause)
	time.Sleep(beforeTime / 3) // fills the caches
	h.Take()
	time.Sleep(beforeTime)
	before := h.Take()
	loaded, err := b.rebuild(ctx, data+"-loaded", func() { h.Take() })
	during := h.Take()
	if err := errors.Join(err, h.Stop()); err != nil {
		return err
	}
	fmt.Printf("| %s | depth %d | %.0f | %.2f | | %v | %v | %.1f |\n", data, b.depth, loaded.rate()/mib, loaded.rate()/b.disk, before, during,
		float64(during.Quantile(0.99))/float64(before.Quantile(0.99)))
	return nil
}
