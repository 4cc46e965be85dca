package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

// The hosts.
const idle, light, saturating = "idle", "light", "saturating"

const (
	// hostMiB is the size of the host's volume.
	hostMiB = 256
	// The light host makes 20 requests a second. With several in flight, their latency hardly lowers that rate.
	lightDepth, lightPause = 10, 500 * time.Millisecond
	// settleTime is how long the chunkservers take to notice that a host has started or stopped.
	settleTime = 2 * time.Second
)

// hostRows collects the results of the part host, by "OPERATION, HOST".
type hostRows struct {
	*table
	// alone has the host's results before the last round, and beside those during it.
	alone, beside map[string]*host.Latencies
}

func (b *bench) host(ctx context.Context) error {
	return b.withRepository(ctx, func(s *site) error {
		if _, err := b.filled(ctx, s, "data", b.hostMiB); err != nil {
			return err
		}
		session, err := b.filled(ctx, s, "host", hostMiB)
		if err != nil {
			return err
		}
		if b.share != 0 {
			if _, err := s.c.Admin(ctx, "pool", "set", "default", "--backup-share", strconv.Itoa(b.share)); err != nil {
				return err
			}
		}
		rows := &hostRows{newTable(b.hostMiB), map[string]*host.Latencies{}, map[string]*host.Latencies{}}
		var sides []func(int) error
		for _, name := range append([]string{idle}, b.hosts...) {
			sides = append(sides, func(int) error { return b.hostRound(ctx, s, session, name, rows) })
		}
		if err := b.alternate(sides...); err != nil {
			return err
		}
		rows.printShares(b.hosts)
		return nil
	})
}

// hostRound measures a full backup and its restore beside a host.
func (b *bench) hostRound(ctx context.Context, s *site, session *initiator.Session, name string, rows *hostRows) (err error) {
	depth := map[string]int{light: lightDepth, saturating: b.depth}[name]
	pause := map[string]time.Duration{light: lightPause}[name]
	h := host.Start(ctx, session, hostMiB*mib, depth, pause)
	defer func() { err = errors.Join(err, h.Stop()) }()
	h.Take()
	time.Sleep(settleTime)
	rows.alone[name] = h.Take()
	backup, id, err := s.backUp(ctx, "--full")
	if err != nil {
		return err
	}
	rows.add("backup, "+name, backup)
	rows.beside["backup, "+name] = h.Take()
	restore, err := s.restore(ctx, id)
	if err != nil {
		return err
	}
	rows.add("restore, "+name, restore)
	rows.beside["restore, "+name] = h.Take()
	_, err = s.c.Admin(ctx, "volume", "delete", "copy", "--now")
	return err
}

func (r *hostRows) printShares(hosts []string) {
	fmt.Printf("\nBackup and restore of %d MiB beside a host\n\n", r.mib)
	r.print()
	fmt.Print("| | share of the idle rate | host alone: IOPS, p50, p99 | host meanwhile |\n|---|--:|---|---|\n")
	for _, operation := range []string{"backup", "restore"} {
		for _, name := range hosts {
			row := operation + ", " + name
			share := median(r.all[row], r.rate) / median(r.all[operation+", "+idle], r.rate)
			fmt.Printf("| %s | %.0f %% | %v | %v |\n", row, 100*share, r.alone[name], r.beside[row])
		}
	}
}
