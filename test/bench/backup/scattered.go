package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"

	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

const (
	scatteredMiB, scatteredBackups = 512, 100
	// scatteredWrites is the number of blocks that change before each backup: 1 % of the volume.
	scatteredWrites = scatteredMiB * mib / blockSize / 100
	blockSize       = 4096
)

func (b *bench) scattered(ctx context.Context) error {
	fmt.Printf("\nBackups of %d MiB, each after %d scattered writes of 4 KiB\n\n", scatteredMiB, scatteredWrites)
	fmt.Print("| backups | uploaded, relative to the writes | restore, MiB/s | its time, relative to that after one backup |\n|--:|--:|--:|--:|\n")
	return b.withRepository(ctx, func(s *site) error { return b.scatteredRows(ctx, s) })
}

// scatteredRows prints a row after the first incremental backup, and after the last.
func (b *bench) scatteredRows(ctx context.Context, s *site) error {
	session, err := b.filled(ctx, s, "data", scatteredMiB)
	if err != nil {
		return err
	}
	if _, _, err := s.backUp(ctx); err != nil {
		return err
	}
	var uploaded int64
	var first float64
	for n := 1; n <= scatteredBackups; n++ {
		blocks := mathrand.New(mathrand.NewPCG(uint64(n), 0)).Perm(scatteredMiB * mib / blockSize)
		err := host.Each(8, scatteredWrites, func(i int) error {
			block := make([]byte, blockSize)
			_, _ = rand.Read(block) // it never fails
			return session.Write(ctx, uint64(blocks[i])*blockSize/host.Sector, host.Sector, block)
		})
		if err != nil {
			return err
		}
		m, id, err := s.backUp(ctx)
		if err != nil {
			return err
		}
		uploaded += m.stored
		if n != 1 && n != scatteredBackups {
			continue
		}
		took, err := b.restoreSeconds(ctx, s, id)
		if err != nil {
			return err
		}
		if n == 1 {
			first = took
		}
		fmt.Printf("| %d | %.2f | %.0f | %.2f |\n", n, float64(uploaded)/float64(n*scatteredWrites*blockSize), scatteredMiB/took, took/first)
	}
	return nil
}

// restoreSeconds returns the median time of a restore.
func (b *bench) restoreSeconds(ctx context.Context, s *site, id string) (float64, error) {
	var samples []sample
	for range b.rounds {
		m, err := s.restore(ctx, id)
		_, failed := s.c.Admin(ctx, "volume", "delete", "copy", "--now")
		if err := errors.Join(err, failed); err != nil {
			return 0, err
		}
		samples = append(samples, m)
	}
	return median(samples, func(m sample) float64 { return m.took.Seconds() }), nil
}
