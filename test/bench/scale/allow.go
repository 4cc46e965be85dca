package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

const (
	allowTargets = 4  // targets that get the access entries
	allowAtOnce  = 32 // calls of AllowInitiator at a time
)

// allowed allows initiators 0 to n of a name each on allowTargets targets, and measures the growth of etcd meanwhile.
func (b *bench) allowed(ctx context.Context, n int) error {
	iqn := func(t int) string { return fmt.Sprintf("iqn.2026-12.dev.ashlar:allow-%d-%d", n, t) }
	for t := range allowTargets {
		if _, err := b.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn(t)}); err != nil {
			return err
		}
	}
	peak := make(chan uint64)
	watching, stop := context.WithCancel(ctx)
	go func() { peak <- b.watchEtcd(watching) }()
	took, err := timed(func() error {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(allowAtOnce)
		for i := range n {
			g.Go(func() error {
				who := &metav1.Initiator{Name: fmt.Sprintf("iqn.2026-12.dev.ashlar:host-%05d", i)}
				_, err := b.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn(i % allowTargets), Initiator: who})
				return err
			})
		}
		return g.Wait()
	})
	stop()
	size := <-peak
	if err != nil {
		return err
	}
	if size == 0 {
		return errors.New("the status did not tell the size of etcd")
	}
	fmt.Printf("| %d | %v | %d MiB |\n", n, took.Round(time.Second/10), size>>20)
	return nil
}

// watchEtcd returns the largest size of etcd's file until ctx ends, and 0 if the status never told one.
func (b *bench) watchEtcd(ctx context.Context) (peak uint64) {
	look := func(ctx context.Context) {
		if s, err := b.admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{}); err == nil {
			for _, m := range s.GetEtcd() {
				peak = max(peak, m.GetSize())
			}
		}
	}
	for ctx.Err() == nil {
		look(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	look(last)
	return peak
}
