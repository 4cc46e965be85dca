package blockstore

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/disk"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// useWithEarlierRelease deletes the marker of the change lists, as a release without them does when it opens the store.
func useWithEarlierRelease(t *testing.T, s *Store) {
	t.Helper()
	b := s.index.DB.NewBatch()
	check(t, disk.DeleteIncarnation(b, extent.ListsMarker))
	check(t, s.index.Write(b))
}

// listSome does a small step for each volume whose lists are not complete.
func listSome(c *Copyset, rng *rand.Rand) (err error) {
	for _, v := range c.History().Unlisted() {
		err = errors.Join(err, c.History().ListChanges(v, 1+rng.IntN(8)))
	}
	return err
}

// checkLists compares the complete lists of a copyset with its leaves. All changes must be durable.
func checkLists(c *Copyset) (err error) {
	for v := range layout.VolumeID(modelVolumes) {
		if _, all := c.content.Versions(v); !slices.Contains(c.History().Unlisted(), v) {
			err = errors.Join(err, c.s.index.CheckLists(c.content.Incarnation(), v, all))
		}
	}
	return err
}

// sparse is a copyset whose volume 1 has one block in each of its first leaves.
type sparse struct {
	t      *testing.T
	s      *Store
	c      *Copyset
	leaves uint32
	last   uint64
}

func newSparse(t *testing.T, s *Store, leaves uint32) *sparse {
	x := &sparse{t: t, s: s, leaves: leaves}
	x.c = create(t, x.s, 1)
	x.write(1, leaves, 0)
	return x
}

// place returns the first block of a leaf.
func (x *sparse) place(v layout.VolumeID, leaf uint32) (layout.ChunkID, uint32) {
	const perChunk = layout.DefaultChunkSize / layout.BlockSize / extent.LeafBlocks
	return layout.ChunkID{Volume: v, Index: leaf / perChunk}, leaf % perChunk * extent.LeafBlocks * layout.BlockSize
}

// write writes a block of each of n leaves that are spread evenly over the volume, and makes that durable.
func (x *sparse) write(v layout.VolumeID, n, block uint32) {
	data := make([]byte, layout.BlockSize)
	for i := range n {
		ch, off := x.place(v, i*(x.leaves/n))
		mustWrite(x.t, x.c, ch, off+block*layout.BlockSize, data)
		if i%4096 == 4095 {
			x.commit()
		}
	}
	x.commit()
}

func (x *sparse) commit() { mustCommit(x.t, x.s, x.c.Freeze(nil)) }

func (x *sparse) take(v layout.VolumeID) uint64 {
	x.last++
	check(x.t, x.c.History().Take(v, x.last))
	return x.last
}

func (x *sparse) rebase(v layout.VolumeID, base layout.Base) {
	x.last++
	check(x.t, x.c.History().Rebase(v, x.last, base))
	x.sweep(v)
}

func (x *sparse) sweep(v layout.VolumeID) (steps int) {
	for ; len(x.c.History().Unswept()) > 0; steps++ {
		check(x.t, x.c.History().Sweep(v, SweepLeaves))
		if steps%16 == 15 {
			x.commit()
		}
	}
	return steps
}

// cost is what some work takes: calls, and blocks of the index, cached or not.
type cost struct{ steps, reads int64 }

// measure returns the cost of work, which returns its steps.
func (x *sparse) measure(work func() int) cost {
	x.commit()
	check(x.t, x.s.index.DB.Compact(x.t.Context(), []byte{0}, []byte{0xff}, false)) // so that no compaction reads meanwhile
	before := x.s.IndexCache()
	steps := work()
	after := x.s.IndexCache()
	return cost{int64(steps), after.Hits + after.Misses - before.Hits - before.Misses}
}

func (x *sparse) diff(v layout.VolumeID, from, to uint64, want uint32) cost {
	return x.measure(func() (steps int) {
		got, err := changedBlocks(v, func(first layout.ChunkID, least uint32) ([]Change, uint32, error) {
			steps++
			return x.c.History().Diff(from, to, first, least)
		})
		if err != nil || len(got) != int(want) {
			x.t.Errorf("%d blocks differ between the versions %d and %d, want %d: %v", len(got), from, to, want, err)
		}
		return steps
	})
}

func (x *sparse) drop(v layout.VolumeID, n uint64) cost {
	return x.measure(func() int {
		check(x.t, x.c.History().Drop(v, n))
		return x.sweep(v)
	})
}

// count counts volume 1, whose oldest version has one block in each leaf.
func (x *sparse) count() cost {
	return x.measure(func() (steps int) {
		var used int64
		for next := uint32(0); next != NoChunk; steps++ {
			counts, end, err := x.c.History().Count(layout.ChunkID{Volume: 1, Index: next})
			check(x.t, err)
			used += counts[0].Used
			next = end
		}
		if used != int64(x.leaves) {
			x.t.Errorf("the oldest version has %d blocks, want %d", used, x.leaves)
		}
		return steps
	})
}

// costsOfChanges returns the costs of the work on snapshots that differ by so many blocks, each in another leaf.
func costsOfChanges(t *testing.T, leaves, changes uint32) map[string]cost {
	d := newDisk(t)
	d.opts.CacheSize = 1 << 20
	s, err := d.tryOpen(dropFS{d.fs})
	check(t, err)
	defer func() { check(t, s.Close()) }()
	x := newSparse(t, s, leaves)
	costs := map[string]cost{}
	block := uint32(0)
	change := func(v layout.VolumeID) uint64 {
		block++
		x.write(v, changes, block)
		return x.take(v)
	}
	first := x.take(1)
	second := change(1)
	third := change(1)
	costs["compare"] = x.diff(1, first, second, changes)
	costs["count"] = x.count()
	costs["delete between two"] = x.drop(1, second)
	costs["compare across a deleted one"] = x.diff(1, first, third, 2*changes)
	costs["delete the oldest"] = x.drop(1, first)

	x.rebase(2, layout.Base{Volume: 1, Version: third})
	first = change(2)
	costs["compare in a clone"] = x.diff(2, first, change(2), changes)
	costs["delete in a clone"] = x.drop(2, first)

	undone := change(1)
	x.rebase(1, layout.Base{Volume: 1, Version: third})
	first = change(1)
	costs["compare across a rollback"] = x.diff(1, undone, first, 2*changes)
	costs["compare after a rollback"] = x.diff(1, first, change(1), changes)
	costs["delete after a rollback"] = x.drop(1, first)
	return costs
}

// TestCostFollowsChanges: the work on snapshots takes the same steps at 1, 10 and 100 times the data. It reads a bounded
// number of the index's blocks for each change. Changes that lie close together, as in the smallest volume, share them.
func TestCostFollowsChanges(t *testing.T) {
	changes := uint32(scaled(1000, 40))
	const readsPerChange = 8 // a lookup takes up to three, and a clone needs one for its base too
	var smallest map[string]cost
	for _, factor := range []uint32{1, 10, 100} {
		leaves := changes * factor
		costs := costsOfChanges(t, leaves, changes)
		if smallest == nil {
			smallest = costs
		}
		for _, what := range slices.Sorted(maps.Keys(costs)) {
			got := costs[what]
			t.Logf("%s, %d leaves: %+v", what, leaves, got)
			if got.steps != smallest[what].steps || got.reads > readsPerChange*int64(changes) {
				t.Errorf("%s is too costly; the smallest volume takes %+v", what, smallest[what])
			}
		}
	}
}

// TestListsAfterEarlierRelease: Open does not wait for the lists. Comparisons visit all leaves until a pass has completed
// them, which a crash does not undo. The deletion of the last version leaves no entry.
func TestListsAfterEarlierRelease(t *testing.T) {
	const changes = 10
	d := newDisk(t)
	x := newSparse(t, d.open(t), 2*stepLeaves)
	first := x.take(1)
	x.write(1, changes, 1)
	second := x.take(1)
	x.commit()
	useWithEarlierRelease(t, x.s)
	restart := func(unlisted int) {
		t.Helper()
		d, x.s = d.restart(t, false)
		x.c = mustCopyset(t, x.s, 1)
		if got := x.c.History().Unlisted(); len(got) != unlisted {
			t.Fatalf("the volumes %v have no complete lists, want %d", got, unlisted)
		}
	}
	restart(1)
	check(t, x.c.History().ListChanges(1, SweepLeaves))
	if got := x.diff(1, first, second, changes); got.steps == 1 {
		t.Errorf("with incomplete lists: %+v", got)
	}
	restart(1)
	for len(x.c.History().Unlisted()) > 0 {
		check(t, x.c.History().ListChanges(1, SweepLeaves))
	}
	if !x.c.Changed() || x.s.Usage().Overlay == 0 {
		t.Error("the lists ask for no checkpoint")
	}
	x.commit()
	restart(0)
	if got := x.diff(1, first, second, changes); got.steps != 1 {
		t.Errorf("with complete lists: %+v", got)
	}
	x.drop(1, second)
	x.drop(1, first)
	x.commit()
	check(t, x.s.index.EachIncarnation(extent.KeyList, func(uint64) error { return errors.New("an entry is left") }))
	if u := x.s.Usage(); u.Overlay != 0 {
		t.Errorf("memory is left: %+v", u)
	}
}

// TestListsInSteps: the steps of a comparison merge several lists, durable or not. They end at the border of a chunk,
// within the caller's bounds.
func TestListsInSteps(t *testing.T) {
	const leaves, chunks = 3 * stepLeaves, 3 * stepLeaves / 64
	x := newSparse(t, newDisk(t).open(t), 1)
	first := x.take(1)
	for list := range uint32(3) {
		x.commit()
		for leaf := list; leaf < leaves; leaf += 3 {
			ch, off := x.place(1, leaf)
			mustWrite(t, x.c, ch, off, make([]byte, layout.BlockSize))
		}
		x.take(1)
	}
	for _, c := range []struct{ first, least, end, next uint32 }{
		{0, 0, NoChunk, 16}, {1, 40, NoChunk, 40}, {20, 21, 23, 23}, {40, 0, NoChunk, NoChunk}, {40, 0, 99, 99},
	} {
		changes, next, err := x.c.History().Compare(Comparison{From: first, To: x.last, First: layout.ChunkID{Volume: 1, Index: c.first}, Least: c.least, End: c.end})
		if err != nil || next != c.next || len(changes) != int(min(next, chunks)-c.first)*64 {
			t.Errorf("%+v: %d changes, next %d, %v", c, len(changes), next, err)
		}
	}
}

// TestWriteBehindSweep: a leaf is created at a place that the sweep of the newest version has passed. The version before
// it lists the place too.
func TestWriteBehindSweep(t *testing.T) {
	x := newSparse(t, newDisk(t).open(t), 1)
	write := func(leaf uint32) {
		ch, off := x.place(1, leaf)
		mustWrite(t, x.c, ch, off, make([]byte, layout.BlockSize))
	}
	first := x.take(1)
	dropped := x.take(1)
	write(5)
	write(6)
	check(t, x.c.History().Drop(1, dropped))
	check(t, x.c.History().Sweep(1, 1))
	write(2)
	if x.sweep(1) == 0 {
		t.Fatal("the sweep had ended before the write")
	}
	x.diff(1, first, x.take(1), 3)
}
