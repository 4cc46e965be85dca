package blockstore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// deleteVersion drops a version, and sweeps all dropped versions of its volume.
func deleteVersion(c *Copyset, v layout.VolumeID, n uint64) error {
	if err := c.History().Drop(v, n); err != nil {
		return err
	}
	return sweepAll(c, v)
}

func sweepAll(c *Copyset, v layout.VolumeID) error {
	for slices.Contains(c.History().Unswept(), v) {
		if err := c.History().Sweep(v, 3); err != nil {
			return err
		}
	}
	return nil
}

// numbers returns the versions of a volume, ascending, with their contents and the present one behind them.
func (m *model) numbers(v layout.VolumeID) (numbers []uint64, contents []modelContent) {
	for x := range m.versions {
		if x.volume == v && !m.ended[x] {
			numbers = append(numbers, x.n)
		}
	}
	slices.Sort(numbers)
	for _, n := range numbers {
		contents = append(contents, m.versions[modelVersion{v, n}])
	}
	return numbers, append(contents, m.chunks)
}

// checkCompared compares Count and Diff with the model, which looks at each block of each version.
func (m *model) checkCompared(c *Copyset, v layout.VolumeID) error {
	numbers, contents := m.numbers(v)
	want := make([]Count, len(numbers))
	for k, n := range numbers {
		want[k].Version = n
		from := uint64(0)
		older := modelContent{}
		if k > 0 && n%2 == 0 {
			from = numbers[k/2]
			older = contents[k/2]
		}
		changed := map[[2]uint32]bool{}
		for i := range uint32(modelChunks) {
			ch := layout.ChunkID{Volume: v, Index: i}
			all := make([]*modelChunkData, len(contents))
			for j := range contents {
				all[j] = contents[j].of(ch)
			}
			was := older.of(ch)
			for b, wrote := range all[k].wrote {
				if wrote != was.wrote[b] {
					changed[[2]uint32{i, uint32(b)}] = wrote != 0
				}
				if all[k].own(b) == 0 {
					continue
				}
				want[k].Used++
				if !slices.ContainsFunc(slices.Delete(slices.Clone(all), k, k+1), func(o *modelChunkData) bool { return o.own(b) == wrote }) {
					want[k].Unique++
				}
			}
		}
		if got, err := diffBlocks(c, v, from, n); err != nil || !maps.Equal(got, changed) {
			return errors.Join(err, fmt.Errorf("volume %d from version %d to %d: %v differ, want %v", v, from, n, got, changed))
		}
	}
	if got, next, err := c.History().Count(layout.ChunkID{Volume: v}); err != nil || next != NoChunk || !slices.Equal(got, want) {
		return errors.Join(err, fmt.Errorf("volume %d: counts %v, want %v", v, got, want))
	}
	return errors.Join(m.checkLifetimes(c, v), m.checkInherited(c, v))
}

// checkLifetimes compares CountLifetimes with the model, in which each write has a number.
func (m *model) checkLifetimes(c *Copyset, v layout.VolumeID) error {
	numbers, contents := m.numbers(v)
	numbers = append(numbers, ^uint64(0))
	want := map[Lifetime]int64{}
	for i := range uint32(modelChunks) {
		lives := map[[2]uint64]Lifetime{}
		for k, n := range numbers {
			data := contents[k].of(layout.ChunkID{Volume: v, Index: i})
			for b := range modelBlocks {
				if write := [2]uint64{uint64(b), data.own(b)}; write[1] != 0 {
					lives[write] = Lifetime{First: cmp.Or(lives[write].First, n), Last: n}
				}
			}
		}
		for _, l := range lives {
			want[l]++
		}
	}
	delete(want, Lifetime{First: ^uint64(0), Last: ^uint64(0)})
	if _, got, _, err := c.History().CountLifetimes(layout.ChunkID{Volume: v}); err != nil || !maps.Equal(got, want) {
		return errors.Join(err, fmt.Errorf("volume %d: lifetimes %v, want %v", v, got, want))
	}
	return nil
}

// checkInherited compares Inherited with the model.
func (m *model) checkInherited(c *Copyset, v layout.VolumeID) error {
	want := map[[2]uint32]bool{}
	for i := range uint32(modelChunks) {
		data := m.chunks.of(layout.ChunkID{Volume: v, Index: i})
		for b, wrote := range data.wrote {
			if wrote != 0 && data.inherited[b] {
				want[[2]uint32{i, uint32(b)}] = true
			}
		}
	}
	if got, err := changedBlocks(v, c.History().Inherited); err != nil || !maps.Equal(got, want) {
		return errors.Join(err, fmt.Errorf("volume %d inherits %v, want %v", v, got, want))
	}
	return nil
}

// diffBlocks returns the blocks that differ, by chunk and number, each with whether it is allocated.
func diffBlocks(c *Copyset, v layout.VolumeID, from, to uint64) (map[[2]uint32]bool, error) {
	return changedBlocks(v, func(first layout.ChunkID, least uint32) ([]Change, uint32, error) {
		return c.History().Diff(from, to, first, least)
	})
}

// changedBlocks collects the blocks of all steps of a comparison.
func changedBlocks(v layout.VolumeID, step func(layout.ChunkID, uint32) ([]Change, uint32, error)) (map[[2]uint32]bool, error) {
	got := map[[2]uint32]bool{}
	for at := uint32(0); at != NoChunk; {
		changes, next, err := step(layout.ChunkID{Volume: v, Index: at}, 0)
		if err != nil {
			return nil, err
		}
		for _, x := range changes {
			for b := range x.Length / layout.BlockSize {
				got[[2]uint32{x.Chunk, x.Offset/layout.BlockSize + b}] = x.Allocated
			}
		}
		at = next
	}
	return got, nil
}

func differencesOf(t *testing.T, c *Copyset, versions []uint64) (all []Difference) {
	t.Helper()
	im, err := c.Image(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer im.Close()
	if err := im.Differences(map[layout.VolumeID][]uint64{1: versions}, func(d Difference) bool { all = append(all, d); return true }); err != nil {
		t.Fatal(err)
	}
	return all
}

// TestSweepInSteps: writes, new versions, gathering and restarts come between the steps of deletions. The live versions
// keep their content. A second replica deletes at once and has the same differences. In the end no space is lost.
func TestSweepInSteps(t *testing.T) {
	for seed := range uint64(scaled(6, 1)) {
		rng := rand.New(rand.NewPCG(seed, 1))
		d := newDisk(t)
		m := newModel()
		s := d.open(t)
		c, quick := create(t, s, 1), create(t, newDisk(t).open(t), 1)
		must := func(errs ...error) {
			t.Helper()
			if err := errors.Join(errs...); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for step := range scaled(300, 150) {
			ch := layout.ChunkID{Volume: 1, Index: rng.Uint32N(modelChunks)}
			first := rng.IntN(modelBlocks)
			off := first * layout.BlockSize
			n := (1 + rng.IntN(min(modelBlocks-first, 1+rng.IntN(80)))) * layout.BlockSize
			live, _ := m.numbers(1)
			switch k := rng.IntN(20); {
			case k < 8:
				p := pattern(uint64(step), min(n, 4*layout.BlockSize<<rng.IntN(5)))
				m.write(ch, off, p)
				must(c.Write(ch, uint32(off), p, nil), quick.Write(ch, uint32(off), p, nil))
			case k < 10:
				m.unmap(ch, off, n, false)
				must(c.Discard(ch, uint32(off), uint32(n)), quick.Discard(ch, uint32(off), uint32(n)))
			case k < 13 && len(live) < 5:
				m.last[1]++
				m.versions[modelVersion{1, m.last[1]}] = maps.Clone(m.chunks)
				must(c.History().Take(1, m.last[1]), quick.History().Take(1, m.last[1]))
			case k < 14 && len(live) > 0:
				v := live[rng.IntN(len(live))]
				delete(m.versions, modelVersion{1, v})
				must(c.History().Drop(1, v), deleteVersion(quick, 1, v))
			case k < 18:
				must(c.History().Sweep(1, 1+rng.IntN(8)), listSome(c, rng))
			case k < 19:
				mustCommit(t, s, c.Freeze(nil))
				must(checkLists(c))
				gatherAll(t, c, ch)
			default:
				mustCommit(t, s, c.Freeze(nil))
				if rng.IntN(3) == 0 {
					useWithEarlierRelease(t, s)
				}
				must(s.Close())
				s = d.open(t)
				var err error
				c, err = s.Copyset(1)
				must(err)
				for _, v := range c.History().Of(1) {
					if !slices.Contains(live, v) {
						must(c.History().Drop(1, v))
					}
				}
			}
			if step%10 == 0 {
				live, _ = m.numbers(1)
				must(m.checkContents(c, 1), m.checkCompared(c, 1))
				if a, b := differencesOf(t, c, live), differencesOf(t, quick, live); !slices.Equal(a, b) {
					t.Fatalf("seed %d: %d differences, and %d at a replica that has swept", seed, len(a), len(b))
				}
			}
		}
		must(sweepAll(c, 1), m.checkVersions(c))
		mustCommit(t, s, c.Freeze(nil))
		space := s.Space().Volumes[1]
		if used := s.Usage().Used; used != layout.BlockSize+space.Content+space.Versions {
			t.Errorf("seed %d: %d bytes in use for %+v", seed, used, space)
		}
	}
}

// TestCompareInSteps: a step ends at the border of a chunk, not before the least one, and passes over chunks without
// blocks.
func TestCompareInSteps(t *testing.T) {
	c := create(t, newDisk(t).open(t), 1)
	const leaves, chunks, apart = 400, 7, 1000
	for i := range uint32(chunks * leaves) {
		mustWrite(t, c, layout.ChunkID{Volume: 1, Index: i / leaves * apart}, i%leaves*256<<10, pattern(1, layout.BlockSize))
	}
	if err := c.History().Take(1, 4); err != nil {
		t.Fatal(err)
	}
	for least, want := range map[uint32]uint32{0: 3 * apart, 4*apart + 1: 5 * apart, chunks * apart: NoChunk} {
		changes, next, err := c.History().Diff(0, 4, layout.ChunkID{Volume: 1}, least)
		if err != nil || next != want || len(changes) != int(min(want/apart, chunks))*leaves {
			t.Errorf("up to chunk %d at least: %d changes, next %d, %v", least, len(changes), next, err)
		}
	}
	if counts, next, err := c.History().Count(layout.ChunkID{Volume: 1, Index: 1}); err != nil || next != 4*apart || counts[0].Used != 3*leaves {
		t.Errorf("%v, next %d, %v", counts, next, err)
	}
	if _, _, err := c.History().Diff(3, 4, layout.ChunkID{Volume: 1}, 0); !errors.Is(err, ErrNoVersion) {
		t.Errorf("from a version that is not there: %v", err)
	}
}
