package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/test/bench/internal/host"
)

const (
	// sparseMiB is the size of the sparse volume. Its data is spread evenly, in runs of runMiB.
	sparseMiB, runMiB = 1 << 20, 16
)

// backUp measures a backup of the volume "data", and returns its id.
func (s *site) backUp(ctx context.Context, flags ...string) (m sample, id string, err error) {
	before, err := s.stored("ashlar")
	if err != nil {
		return m, "", err
	}
	if m, err = s.ashlar(ctx, append([]string{"backup", "create", "data", "--wait", "-o", "json"}, flags...)...); err != nil {
		return m, "", err
	}
	var job struct{ Backup string }
	if err := json.Unmarshal(m.out, &job); err != nil {
		return m, "", err
	}
	after, err := s.stored("ashlar")
	m.stored = after - before
	return m, job.Backup, err
}

// restore measures a restore to the volume "copy".
func (s *site) restore(ctx context.Context, id string) (sample, error) {
	return s.ashlar(ctx, "backup", "restore", id, "--to", "copy", "--wait")
}

// consumeCopy measures an export of the volume "copy", verifies it and deletes the volume.
func (b *bench) consumeCopy(ctx context.Context, s *site, pieces int) (m sample, err error) {
	file := filepath.Join(s.dir, "export.raw")
	if _, err := s.c.Admin(ctx, "volume", "snapshot", "create", "copy", "--name", "bench"); err != nil {
		return m, err
	}
	if m, err = s.ashlar(ctx, "volume", "export", "copy@bench", file); err != nil {
		return m, err
	}
	if _, err := s.c.Admin(ctx, "volume", "snapshot", "delete", "copy@bench"); err != nil {
		return m, err
	}
	_, err = s.c.Admin(ctx, "volume", "delete", "copy", "--now")
	return m, errors.Join(err, b.consume(file, pieces))
}

// alternate runs the sides in each round, and reverses their order between rounds.
func (b *bench) alternate(sides ...func(round int) error) error {
	for round := range b.rounds {
		for _, side := range sides {
			if err := side(round); err != nil {
				return err
			}
		}
		slices.Reverse(sides)
	}
	return nil
}

func (b *bench) full(ctx context.Context) error {
	image, err := b.image(b.mib)
	if err != nil {
		return err
	}
	return b.withRepository(ctx, func(s *site) error {
		if _, err := s.c.AdminUntil(ctx, "volume", "create", "data", "--from", image, "--format", "raw"); err != nil {
			return err
		}
		t := newTable(b.mib)
		sides := []func(int) error{func(int) error { return b.ashlarRound(ctx, s, t) }}
		if b.restic != "" {
			sides = append(sides, func(round int) error {
				return b.resticRound(ctx, s, t, fmt.Sprint("restic-", round), filepath.Base(image))
			})
		}
		if err := b.alternate(sides...); err != nil {
			return err
		}
		fmt.Printf("\nFull backup and restore of %d MiB\n\n", b.mib)
		t.print()
		t.printRatio("backup", "backup, restic")
		t.printRatio("restore", "restore, restic")
		stored := func(m sample) float64 { return float64(m.stored) / mib }
		if restic := t.all["backup, restic"]; restic != nil {
			fmt.Printf("restic: %.0f MiB stored, peak RSS %.0f MiB\n", median(restic, stored),
				slices.Max(values(slices.Concat(restic, t.all["restore, restic"]), func(m sample) float64 { return float64(m.memory) / mib })))
		}
		memory, err := s.workerMemory()
		fmt.Printf("ashlar: %.0f MiB stored, peak RSS of the worker %d MiB\n", median(t.all["backup"], stored), memory)
		return err
	})
}

func (b *bench) ashlarRound(ctx context.Context, s *site, t *table) error {
	backup, id, err := s.backUp(ctx, "--full")
	if err != nil {
		return err
	}
	restore, err := s.restore(ctx, id)
	if err != nil {
		return err
	}
	t.add("backup", backup)
	t.add("restore", restore)
	_, err = b.consumeCopy(ctx, s, b.mib)
	return err
}

func (b *bench) resticRound(ctx context.Context, s *site, t *table, prefix, image string) error {
	if _, err := s.restic(ctx, b.restic, prefix, "init"); err != nil {
		return err
	}
	backup, err := s.restic(ctx, b.restic, prefix, "backup", "--quiet", image)
	if err != nil {
		return err
	}
	if backup.stored, err = s.stored(prefix); err != nil {
		return err
	}
	restore, err := s.restic(ctx, b.restic, prefix, "restore", "--quiet", "latest", "--target", s.dir)
	if err != nil {
		return err
	}
	t.add("backup, restic", backup)
	t.add("restore, restic", restore)
	return errors.Join(b.consume(filepath.Join(s.dir, image), b.mib), os.RemoveAll(s.objects(prefix)))
}

// write writes n pieces to a volume. place returns the MiB of the volume and the number of the piece for each.
func (b *bench) write(ctx context.Context, session *initiator.Session, n int, place func(i int) (at, piece int)) error {
	const depth = 8
	buffers := make(chan []byte, depth)
	for range depth {
		buffers <- make([]byte, mib)
	}
	return host.Each(depth, n, func(i int) error {
		p := <-buffers
		defer func() { buffers <- p }()
		at, piece := place(i)
		b.data.piece(p, piece)
		return session.Write(ctx, uint64(at)*mib/host.Sector, host.Sector, p)
	})
}

// filled creates a volume that has the first pieces.
func (b *bench) filled(ctx context.Context, s *site, name string, pieces int) (*initiator.Session, error) {
	session, err := s.newVolume(ctx, name, pieces)
	if err != nil {
		return nil, err
	}
	return session, b.write(ctx, session, pieces, func(i int) (int, int) { return i, i })
}

func (b *bench) incremental(ctx context.Context) error {
	fmt.Printf("\nIncremental backups of %d MiB of data, after changing %d pieces of 1 MiB\n\n", b.incrementalMiB, b.incrementalMiB/100)
	fmt.Print("| volume, MiB | full backup: s | uploaded, MiB | incremental: s | uploaded, MiB | share of the data | of the full backup | worker's peak RSS, MiB |\n",
		"|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, size := range []int{b.incrementalMiB, sparseMiB} {
		if err := b.withRepository(ctx, func(s *site) error { return b.incrementalRow(ctx, s, size) }); err != nil {
			return err
		}
	}
	return nil
}

// incrementalRow measures a volume of size MiB.
func (b *bench) incrementalRow(ctx context.Context, s *site, size int) error {
	n := b.incrementalMiB
	stride := max(1, size/runMiB/((n+runMiB-1)/runMiB)) * runMiB
	at := func(i int) int { return i/runMiB*stride + i%runMiB }
	session, err := s.newVolume(ctx, "data", size)
	if err != nil {
		return err
	}
	if err := b.write(ctx, session, n, func(i int) (int, int) { return at(i), i }); err != nil {
		return err
	}
	full, _, err := s.backUp(ctx)
	if err != nil {
		return err
	}
	var samples []sample
	for round := range b.rounds {
		changed := rand.New(rand.NewPCG(uint64(round), 0)).Perm(n)
		if err := b.write(ctx, session, n/100, func(i int) (int, int) { return at(changed[i]), (round+1)*n + i }); err != nil {
			return err
		}
		m, _, err := s.backUp(ctx)
		if err != nil {
			return err
		}
		samples = append(samples, m)
	}
	memory, err := s.workerMemory()
	uploaded := median(samples, func(m sample) float64 { return float64(m.stored) })
	fmt.Printf("| %d | %.1f | %d | %.2f | %.1f | %.2f %% | %.2f %% | %d |\n", size, full.took.Seconds(), full.stored/mib,
		median(samples, func(m sample) float64 { return m.took.Seconds() }), uploaded/mib, 100*uploaded/float64(n*mib), 100*uploaded/float64(full.stored), memory)
	return err
}

func (b *bench) transfer(ctx context.Context) error {
	image, err := b.image(b.mib)
	if err != nil {
		return err
	}
	t := newTable(b.mib)
	side := func(binary, suffix string) func(int) error {
		return func(int) error {
			return b.withSite(ctx, binary, func(s *site) error {
				in, err := s.ashlar(ctx, "volume", "create", "copy", "--from", image, "--format", "raw")
				if err != nil {
					return err
				}
				out, err := b.consumeCopy(ctx, s, b.mib)
				t.add("import"+suffix, in)
				t.add("export"+suffix, out)
				return err
			})
		}
	}
	sides := []func(int) error{side(b.binary, "")}
	if b.other != "" {
		sides = append(sides, side(b.other, ", other binary"))
	}
	if err := b.alternate(sides...); err != nil {
		return err
	}
	fmt.Printf("\nImport and export of %d MiB\n\n", b.mib)
	t.print()
	t.printRatio("export", "export, other binary")
	t.printRatio("import", "import, other binary")
	return nil
}
