package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/ring"
)

const (
	lanes = 8
	// between is the pause between two cuts, and calm the time without cuts.
	between = 100 * time.Millisecond
	calm    = 5 * time.Second
	// healMax bounds the wait for a cluster without problems.
	healMax = 2 * time.Minute
)

// pause prints the rows for n volumes.
func (b *bench) pause(ctx context.Context, n, cuts int) error {
	r, err := ring.New(ctx, b.c, b.admin, fmt.Sprint("ring", n), n, lanes)
	if err != nil {
		return err
	}
	defer r.Close()
	var commands load.Hist
	take := func(string) (all []*ring.Snapshot, _ error) {
		for i := range cuts {
			time.Sleep(between)
			began := time.Now()
			s, err := r.Take(ctx, fmt.Sprint("cut-", i))
			commands.Add(time.Since(began))
			if err != nil {
				return nil, err
			}
			all = append(all, s)
		}
		return all[max(0, len(all)-2):], nil
	}
	kill := func(victim string) func(string) ([]*ring.Snapshot, error) {
		return func(active string) ([]*ring.Snapshot, error) {
			if victim == "" {
				victim = active
			}
			around, err := r.Kill(ctx, b.c, active, victim)
			return around[max(0, len(around)-2):], errors.Join(err, b.c.StartRole(ctx, victim))
		}
	}
	for _, phase := range []struct {
		name string
		do   func(active string) ([]*ring.Snapshot, error)
	}{
		{"no cut", func(string) ([]*ring.Snapshot, error) { time.Sleep(calm); return nil, nil }},
		{fmt.Sprint(cuts, " cuts"), take},
		{"a chunkserver is killed in a cut", kill("chunkserver-1")},
		{"the metaserver is killed in a cut", kill("")},
	} {
		commands = load.Hist{}
		if err := b.row(ctx, r, phase.name, phase.do, &commands); err != nil {
			return fmt.Errorf("%s: %w", phase.name, err)
		}
	}
	return nil
}

// row runs the ring beside do, which gets the role of the active metaserver. Then it checks the snapshots of do.
func (b *bench) row(ctx context.Context, r *ring.Ring, name string, do func(string) ([]*ring.Snapshot, error), commands *load.Hist) error {
	status, err := b.healthy(ctx)
	if err != nil {
		return err
	}
	active := status.GetMetaservers()[slices.IndexFunc(status.GetMetaservers(), (*metav1.Metaserver).GetActive)]
	var g errgroup.Group
	var writes *load.Hist
	stop := make(chan struct{})
	g.Go(func() (err error) {
		writes, err = r.Run(ctx, stop, 0)
		return err
	})
	snapshots, err := do(fmt.Sprint("metaserver-", 1+slices.Index(b.c.Meta, active.GetAddress())))
	close(stop)
	err = errors.Join(err, g.Wait())
	for _, s := range snapshots {
		err = errors.Join(err, r.Check(ctx, s))
	}
	command := "-"
	if commands.N() > 0 {
		command = ms(commands.Quantile(0.5))
	}
	fmt.Printf("| %d | %d | %s | %d | %s | %s | %s | %s |\n", len(r.Volumes), status.GetCopysets(), name, writes.N(),
		ms(writes.Quantile(0.5)), ms(writes.Quantile(0.99)), ms(writes.Max()), command)
	return err
}

func ms(d time.Duration) string { return fmt.Sprintf("%.1f ms", d.Seconds()*1000) }

// healthy waits until the cluster has no problem and both metaservers.
func (b *bench) healthy(ctx context.Context) (*metav1.ClusterStatusReply, error) {
	for began := time.Now(); ; time.Sleep(between) {
		s, err := b.admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
		if err != nil || s.GetHealthy() && len(s.GetMetaservers()) == len(b.c.Meta) {
			return s, err
		}
		if time.Since(began) > healMax {
			return nil, fmt.Errorf("the cluster has problems: %q", s.GetProblems())
		}
	}
}
