package blockstore

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// countPlaces is the number of changed places up to which a volume is counted in one step that visits only those.
const countPlaces = 4 * stepLeaves

// Count holds the block counts of a version.
type Count = extent.Count

// Lifetime is the range of versions that have a block. Last is the highest uint64 if the current content has it too.
type Lifetime = extent.Lifetime

// CountLifetimes is Count, and also returns the number of blocks with each lifetime.
func (h History) CountLifetimes(first layout.ChunkID) (counts []Count, lifetimes map[Lifetime]int64, next uint32, err error) {
	var t *tally
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		t = newTally(m.Live(first.Volume))
		w := m.Walk(first)
		var changed *content.Places
		if first.Index == 0 {
			changed = m.Changed(first.Volume)
		}
		blocks := m.Blocks(first.Volume)
		return func() (err error) {
			next, err = t.run(w, changed, blocks)
			return err
		}
	})
	if err != nil {
		return nil, nil, 0, err
	}
	return t.withLost(), t.lifetimes, next, nil
}

// tally holds the counts of one step.
type tally struct {
	live      extent.Versions
	counts    []Count
	lifetimes map[Lifetime]int64
}

func newTally(live extent.Versions) *tally {
	t := &tally{live: live, counts: make([]Count, len(live.Numbers)), lifetimes: map[Lifetime]int64{}}
	for i, n := range live.Numbers {
		t.counts[i].Version = n
	}
	return t
}

// run counts one step, and returns the chunk at which to continue. blocks is the size of the current content.
//
// If few places have changed, the step covers the whole volume: all versions share the blocks of the other places, whose
// number follows from the size. That takes a single step, because writes between two steps would change the size.
func (t *tally) run(w *content.Walk, changed *content.Places, blocks int64) (next uint32, err error) {
	if changed == nil {
		return step(w, anyChunk, t.add)
	}
	places, next, err := changed.Read(content.Step{End: NoChunk, Places: countPlaces})
	if err != nil {
		return 0, err
	}
	if next != NoChunk {
		return step(w, anyChunk, t.add)
	}
	w.Restrict(places)
	err = w.Each(func(c extent.Chain) bool {
		blocks -= int64(bits.OnesCount64(c.At(extent.Now).Allocated))
		return t.add(c)
	})
	t.addShared(blocks)
	return NoChunk, err
}

// add counts the blocks of a place.
func (t *tally) add(c extent.Chain) bool {
	c.Count(t.counts)
	c.Lifetimes(t.live.Numbers, t.lifetimes)
	return true
}

// addShared counts blocks that all versions and the current content have.
func (t *tally) addShared(blocks int64) {
	if blocks == 0 || len(t.counts) == 0 {
		return
	}
	for i := range t.counts {
		t.counts[i].Used += blocks
	}
	t.lifetimes[Lifetime{First: t.counts[0].Version, Last: extent.Now}] += blocks
}

// withLost returns the counts, including those of the lost versions.
func (t *tally) withLost() []Count {
	counts := t.counts
	for _, n := range t.live.LostNumbers() {
		at, _ := slices.BinarySearchFunc(counts, n, func(c Count, n uint64) int { return cmp.Compare(c.Version, n) })
		counts = slices.Insert(counts, at, Count{Version: n})
	}
	return counts
}
