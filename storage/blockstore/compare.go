package blockstore

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Versions are compared by their extent maps, in steps of whole chunks. No block is read.

// Limits of a step. A step ends after the chunk in which it reaches one of them.
const (
	stepLeaves = 1024
	stepRuns   = 4096
)

// NoChunk is returned as the next chunk when a volume has no more chunks.
const NoChunk = ^uint32(0)

// Change is a run of blocks that differ between two versions. Run.Allocated reports whether the second version has
// them.
type Change struct {
	Chunk uint32
	layout.Run
	// Lost means that the blocks are lost in the second version. They count as allocated.
	Lost bool
}

// Diff returns the blocks that differ between versions from and to, in order, including inherited blocks. Version 0 has
// no blocks. A block that was overwritten with the same bytes also counts as different. One call covers a step that
// starts at chunk first and does not end before chunk least. next is the chunk at which to continue.
//
// A block that is lost in either version always differs, because nobody knows what it held. Compared with version 0, so
// do the blocks that were lost and then discarded, which a Fill has to visit.
func (h History) Diff(from, to uint64, first layout.ChunkID, least uint32) (changes []Change, next uint32, err error) {
	return h.diff(from, to, first, stepEnd{least, stepLeaves})
}

// DiffChunks is Diff for versions that differ only in the given chunks, which are in ascending order. Its time does not
// depend on the other chunks.
func (h History) DiffChunks(from, to uint64, first layout.ChunkID, least uint32, chunks []uint32) (changes []Change, next uint32, err error) {
	at, _ := slices.BinarySearch(chunks, first.Index)
	for _, chunk := range chunks[at:] {
		if chunk >= least && len(changes) >= stepRuns {
			return changes, chunk, nil
		}
		found, _, err := h.diff(from, to, layout.ChunkID{Volume: first.Volume, Index: chunk}, stepEnd{least: chunk + 1})
		if err != nil {
			return nil, 0, err
		}
		changes = append(changes, slices.DeleteFunc(found, func(c Change) bool { return c.Chunk != chunk })...)
	}
	return changes, NoChunk, nil
}

// stepEnd says where a step ends: after the chunk in which it reaches a number of leaves, and not before chunk least.
type stepEnd struct {
	least  uint32
	leaves int
}

func (h History) diff(from, to uint64, first layout.ChunkID, end stepEnd) (changes []Change, next uint32, err error) {
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		a, errFrom := m.Bases(layout.Base{Volume: first.Volume, Version: from})
		b, errTo := m.Bases(layout.Base{Volume: first.Volume, Version: to})
		if err := cmp.Or(errFrom, errTo); err != nil {
			return func() error { return err }
		}
		if len(a) > 1 || len(b) > 1 || content.LossOf(a).Is() || content.LossOf(b).Is() {
			stacks := [2]stack{stackOf(m, a, first.Index), stackOf(m, b, first.Index)}
			return func() (err error) {
				changes = nil
				next, err = eachPlace(stacks, first.Index, end, func(at extent.LeafID, older, l *extent.Leaf) {
					changed := extent.Moved(older, l) | older.Lost() | l.Lost()
					if from == 0 {
						changed |= l.Loss
					}
					changes = appendChanges(changes, at, changed, l)
				})
				return err
			}
		}
		w := m.Walk(first)
		return func() (err error) {
			changes = nil
			next, err = step(w, end, func(c extent.Chain) bool {
				l := c.At(to)
				changes = appendChanges(changes, c.Place(), extent.Moved(c.At(from), l), l)
				return len(changes) < stepRuns
			})
			return err
		}
	})
	return changes, next, err
}

// Inherited is like a Diff of a volume's base with version 0, but omits the blocks that the current content no longer
// inherits. It omits none if there is a lost base, because a Fill then has to visit unallocated blocks too.
func (h History) Inherited(first layout.ChunkID, least uint32) (changes []Change, next uint32, err error) {
	var base layout.Base
	var bases []layout.Base
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		var err error
		base = m.Live(first.Volume).Base
		if bases, err = m.Bases(layout.Base{Volume: first.Volume, Version: extent.Now}); err != nil || content.LossOf(bases).Is() {
			return func() error { return err }
		}
		stacks := [2]stack{stackOf(m, bases[:1], first.Index), stackOf(m, bases, first.Index)}
		return func() (err error) {
			changes = nil
			next, err = eachPlace(stacks, first.Index, stepEnd{least, stepLeaves}, func(at extent.LeafID, own, l *extent.Leaf) {
				changes = appendChanges(changes, at, l.Allocated&^own.Allocated, l)
			})
			return err
		}
	})
	if err == nil && content.LossOf(bases).Is() {
		return h.Diff(0, base.Version, layout.ChunkID{Volume: base.Volume, Index: first.Index}, least)
	}
	return changes, next, err
}

// layer is a version, or one of its bases.
type layer struct {
	walk    *content.Walk
	version uint64
}

// stack is one of two versions that are compared: its layers, nearest first, and its lost base if it has one.
type stack struct {
	layers []layer
	loss   layout.Base
}

// stackOf returns the stack for a version and its bases, starting at chunk first.
func stackOf(m content.Moment, bases []layout.Base, first uint32) stack {
	s := stack{loss: content.LossOf(bases)}
	for _, b := range bases {
		if !b.Lost() {
			s.layers = append(s.layers, layer{m.Walk(layout.ChunkID{Volume: b.Volume, Index: first}), b.Version})
		}
	}
	return s
}

// placeFunc receives the leaves that two versions have at a place, including what they inherit.
type placeFunc func(at extent.LeafID, from, to *extent.Leaf)

// eachPlace passes the places of one step to fn, in order. The step starts at chunk first, and ends at the earliest
// chunk at which any layer's step ends.
func eachPlace(stacks [2]stack, first uint32, limit stepEnd, fn placeFunc) (next uint32, err error) {
	next = NoChunk
	places := map[extent.LeafID]*[2]extent.Leaf{}
	for k, s := range stacks {
		for _, y := range s.layers {
			end, err := step(y.walk, limit, func(c extent.Chain) bool {
				at := c.Place()
				at.Chunk.Volume = 0
				if places[at] == nil {
					places[at] = new([2]extent.Leaf)
				}
				places[at][k].Inherit(c.At(y.version))
				return at.Chunk.Index < next
			})
			next = min(next, end)
			if err != nil {
				return 0, err
			}
		}
	}
	if stacks[0].loss.Is() || stacks[1].loss.Is() {
		next = eachLosablePlace(stacks, places, first, limit.least, next, fn)
	}
	for _, at := range slices.SortedFunc(maps.Keys(places), extent.LeafID.Compare) {
		l := places[at]
		if at.Chunk.Index < next {
			fn(at, &l[0], &l[1])
		}
	}
	return next, nil
}

// appendChanges appends the changed blocks of a place, merging adjacent runs. l is the leaf of the second version.
func appendChanges(to []Change, place extent.LeafID, changed uint64, l *extent.Leaf) []Change {
	for lost := l.Lost(); changed != 0; {
		c := Change{Chunk: place.Chunk.Index}
		alike := ^(lost | l.Allocated)
		switch first := changed & -changed; {
		case lost&first != 0:
			c.Allocated = true
			c.Lost = true
			alike = lost
		case l.Allocated&first != 0:
			alike = l.Allocated
			c.Allocated = true
		}
		i, n, rest := firstRun(changed & alike)
		changed = changed&^alike | rest
		c.Offset = (place.Index*extent.LeafBlocks + i) * layout.BlockSize
		c.Length = n * layout.BlockSize
		if k := len(to) - 1; k >= 0 && to[k].Chunk == c.Chunk && to[k].Allocated == c.Allocated && to[k].Lost == c.Lost && to[k].Offset+to[k].Length == c.Offset {
			to[k].Length += c.Length
			continue
		}
		to = append(to, c)
	}
	return to
}

// Count holds the block counts of a version.
type Count = extent.Count

// Count counts the blocks of each version of a volume, excluding inherited ones, for one step that starts at chunk
// first. next is the chunk at which to continue.
func (h History) Count(first layout.ChunkID) (counts []Count, next uint32, err error) {
	counts, _, next, err = h.CountLifetimes(first)
	return counts, next, err
}

// Lifetime is the range of versions that have a block. Last is the highest uint64 if the current content has it too.
type Lifetime = extent.Lifetime

// CountLifetimes is Count, and also returns the number of blocks with each lifetime.
func (h History) CountLifetimes(first layout.ChunkID) (counts []Count, lifetimes map[Lifetime]int64, next uint32, err error) {
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		live := m.Live(first.Volume)
		w := m.Walk(first)
		return func() (err error) {
			counts = make([]Count, len(live.Numbers))
			lifetimes = map[Lifetime]int64{}
			for i, n := range live.Numbers {
				counts[i].Version = n
			}
			next, err = step(w, stepEnd{leaves: stepLeaves}, func(c extent.Chain) bool {
				c.Count(counts)
				c.Lifetimes(live.Numbers, lifetimes)
				return true
			})
			for _, n := range live.LostNumbers() {
				at, _ := slices.BinarySearchFunc(counts, n, func(c Count, n uint64) int { return cmp.Compare(c.Version, n) })
				counts = slices.Insert(counts, at, Count{Version: n})
			}
			return err
		}
	})
	return counts, lifetimes, next, err
}

// step passes the places of one step to fn, which reports whether it can take another chunk.
func step(w *content.Walk, end stepEnd, fn func(extent.Chain) bool) (next uint32, err error) {
	next = NoChunk
	chunk := NoChunk
	leaves := 0
	room := true
	err = w.Each(func(c extent.Chain) bool {
		at := c.Place().Chunk.Index
		if at != chunk && at >= end.least && (!room || leaves >= end.leaves) {
			next = at
			return false
		}
		chunk, leaves, room = at, leaves+len(c), fn(c)
		return true
	})
	return next, err
}
