package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

// pauseMoves is the number of moves beside a host. One that saturates the cluster gets fewer, because each takes minutes.
func pauseMoves(depth int) int {
	if depth > 1 {
		return 3
	}
	return 10
}

func (b *bench) move(ctx context.Context) error {
	return b.withRepository(ctx, func(s *site) error {
		if _, err := b.filled(ctx, s, "data", b.mib); err != nil {
			return err
		}
		_, id, err := s.backUp(ctx)
		if err != nil {
			return err
		}
		t := newTable(b.mib)
		for range b.rounds {
			if err := b.moveRound(ctx, s, t, id); err != nil {
				return err
			}
		}
		fmt.Printf("\nRestore and move of %d MiB\n\n", b.mib)
		t.print()
		t.printRatio("move", "restore")
		return b.movePauses(ctx, s)
	})
}

// moveRound restores a backup, moves the restored volume, and verifies it.
func (b *bench) moveRound(ctx context.Context, s *site, t *table, id string) error {
	time.Sleep(settleTime)
	restore, err := s.restore(ctx, id)
	if err != nil {
		return err
	}
	time.Sleep(settleTime)
	move, err := s.move(ctx, "copy")
	if err != nil {
		return err
	}
	t.add("restore", restore)
	t.add("move", move)
	_, err = b.consumeCopy(ctx, s, b.mib)
	return err
}

// move measures a move of a volume within its pool.
func (s *site) move(ctx context.Context, name string) (sample, error) {
	return s.ashlar(ctx, "volume", "move", name, "--wait")
}

// movePauses prints the slowest request of a host in each move of its volume. That is an upper bound of the pause.
func (b *bench) movePauses(ctx context.Context, s *site) error {
	session, err := b.filled(ctx, s, "host", hostMiB)
	if err != nil {
		return err
	}
	fmt.Printf("\nMoves of %d MiB beside a host on that volume\n\n", hostMiB)
	fmt.Print("| queue depth | host alone: IOPS, p50, p99 | move, s: median | slowest request, ms: median | highest |\n|--:|---|--:|--:|--:|\n")
	for _, depth := range []int{1, b.depth} {
		h := host.Start(ctx, session, hostMiB*mib, depth, 0)
		if err := errors.Join(s.pauseRow(ctx, h, depth), h.Stop()); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) pauseRow(ctx context.Context, h *host.Load, depth int) error {
	h.Take()
	time.Sleep(settleTime)
	alone := h.Take()
	var took, slowest []time.Duration
	for range pauseMoves(depth) {
		m, err := s.move(ctx, "host")
		if err != nil {
			return err
		}
		time.Sleep(settleTime) // a request that waits for the switch ends after the move
		took = append(took, m.took)
		slowest = append(slowest, h.Take().Max())
	}
	slices.Sort(took)
	slices.Sort(slowest)
	fmt.Printf("| %d | %v | %.1f | %d | %d |\n", depth, alone, took[len(took)/2].Seconds(), slowest[len(slowest)/2].Milliseconds(), slices.Max(slowest).Milliseconds())
	return nil
}
