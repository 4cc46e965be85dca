package blockstore

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/content"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Versions are compared by their extent maps, in steps of whole chunks. No block is read. The change lists of the
// versions say which places to visit (see internal/extent).

// Limits of a step. A step ends after the chunk in which it reaches one of them.
const (
	stepLeaves = 1024
	stepRuns   = 4096
)

// NoChunk is returned as the next chunk when a volume has no more chunks.
const NoChunk = content.NoChunk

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
	return h.Compare(Comparison{From: from, To: to, First: first, Least: least, End: NoChunk})
}

// Comparison has the arguments of Diff, and two that save work.
type Comparison struct {
	From, To uint64
	First    layout.ChunkID
	// End is the chunk at which the step ends at the latest.
	Least, End uint32
	// Intact means that the caller has read all of From, so none of its blocks that matter is lost. Blocks that are lost
	// in both versions may then be omitted.
	Intact bool
}

// Compare is Diff with more arguments.
func (h History) Compare(q Comparison) (changes []Change, next uint32, err error) {
	err = h.c.content.ReadMaps(func(m content.Moment) func() error {
		d, err := newDiffStep(m, q)
		if err != nil {
			return func() error { return err }
		}
		return func() (err error) {
			changes, next, err = d.run()
			return err
		}
	})
	return changes, next, err
}

// diffStep is one step of Diff.
type diffStep struct {
	Comparison
	// plain is the walk of versions without bases. If it is nil, stacks has the walks.
	plain  *content.Walk
	stacks *stacks
	// listed has the only places at which the versions can differ, or is nil.
	listed *content.Places
}

func newDiffStep(m content.Moment, q Comparison) (*diffStep, error) {
	a, errFrom := m.Bases(layout.Base{Volume: q.First.Volume, Version: q.From})
	b, errTo := m.Bases(layout.Base{Volume: q.First.Volume, Version: q.To})
	if err := cmp.Or(errFrom, errTo); err != nil {
		return nil, err
	}
	d := &diffStep{Comparison: q}
	lossy := content.LossOf(a).Is() || content.LossOf(b).Is()
	if q.From != 0 && q.To != 0 && (q.Intact || !lossy) {
		d.listed = m.Between(q.First.Volume, q.From, q.To)
	}
	if len(a) > 1 || len(b) > 1 || lossy {
		d.stacks = stacksOf(m, a, b, q.First.Index)
	} else {
		d.plain = m.Walk(q.First)
	}
	return d, nil
}

// run returns the changes of the step, and the chunk at which it ends.
func (d *diffStep) run() (changes []Change, next uint32, err error) {
	end := d.End
	if d.listed != nil {
		var places []extent.Place
		first := extent.PlaceOf(extent.LeafID{Chunk: d.First})
		places, end, err = d.listed.Read(content.Step{First: first, End: d.End, Places: stepLeaves, Least: d.Least})
		if err != nil {
			return nil, 0, err
		}
		d.restrict(places)
	}
	limit := stepEnd{least: d.Least, most: end, leaves: stepLeaves}
	if d.plain != nil {
		next, err = step(d.plain, limit, func(c extent.Chain) bool {
			l := c.At(d.To)
			changes = appendChanges(changes, c.Place(), extent.Moved(c.At(d.From), l), l)
			return len(changes) < stepRuns
		})
		return changes, next, err
	}
	next, err = eachPlace(d.stacks, d.First.Index, limit, func(at extent.LeafID, older, l *extent.Leaf) {
		changed := extent.Moved(older, l) | older.Lost() | l.Lost()
		if d.From == 0 {
			changed |= l.Loss
		}
		changes = appendChanges(changes, at, changed, l)
	})
	return changes, next, err
}

// restrict limits all walks to the given places.
func (d *diffStep) restrict(places []extent.Place) {
	if d.plain != nil {
		d.plain.Restrict(places)
		return
	}
	d.stacks.restrict(places)
}

// stepEnd says where a step ends: after the chunk in which it reaches a number of leaves, not before chunk least, and at
// chunk most at the latest.
type stepEnd struct {
	least, most uint32
	leaves      int
}

// anyChunk is the end of a step whose caller sets no bounds.
var anyChunk = stepEnd{most: NoChunk, leaves: stepLeaves}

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
		s := stacksOf(m, bases[:1], bases, first.Index)
		return func() (err error) {
			changes = nil
			next, err = eachPlace(s, first.Index, stepEnd{least, NoChunk, stepLeaves}, func(at extent.LeafID, own, l *extent.Leaf) {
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

// stacks are two versions that are compared, each with its bases.
type stacks struct {
	// layers has each version and its bases, nearest first. loss has the lost base below them, if there is one.
	layers [2][]layout.Base
	loss   [2]layout.Base
	// walks has one walk for each volume among the layers.
	walks map[layout.VolumeID]*content.Walk
	// restricted means that only the places at which the walks find a leaf matter, even with a lost base.
	restricted bool
	// bare, if not nil, is called instead of a placeFunc for each chunk of a lost base that has no stored leaf.
	bare func(chunk uint32)
}

// stacksOf returns the stacks for two versions and their bases, starting at chunk first.
func stacksOf(m content.Moment, from, to []layout.Base, first uint32) *stacks {
	s := &stacks{walks: map[layout.VolumeID]*content.Walk{}}
	for k, bases := range [][]layout.Base{from, to} {
		s.loss[k] = content.LossOf(bases)
		for _, b := range bases {
			if b.Lost() {
				continue
			}
			s.layers[k] = append(s.layers[k], b)
			if s.walks[b.Volume] == nil {
				s.walks[b.Volume] = m.Walk(layout.ChunkID{Volume: b.Volume, Index: first})
			}
		}
	}
	return s
}

// restrict limits the walks to the given places.
func (s *stacks) restrict(places []extent.Place) {
	s.restricted = true
	for _, w := range s.walks {
		w.Restrict(places)
	}
}

// read returns the chains of one step by volume, and the earliest chunk at which the step of any volume ends.
func (s *stacks) read(limit stepEnd) (chains map[layout.VolumeID][]extent.Chain, next uint32, err error) {
	chains = map[layout.VolumeID][]extent.Chain{}
	for _, v := range slices.Sorted(maps.Keys(s.walks)) {
		limit.most, err = step(s.walks[v], limit, func(c extent.Chain) bool {
			chains[v] = append(chains[v], c)
			return true
		})
		if err != nil {
			return nil, 0, err
		}
	}
	return chains, limit.most, nil
}

// placeFunc receives the leaves that two versions have at a place, including what they inherit.
type placeFunc func(at extent.LeafID, from, to *extent.Leaf)

// eachPlace passes the places of one step to fn, in order. The step starts at chunk first.
func eachPlace(s *stacks, first uint32, limit stepEnd, fn placeFunc) (next uint32, err error) {
	chains, next, err := s.read(limit)
	if err != nil {
		return 0, err
	}
	places := map[extent.LeafID]*[2]extent.Leaf{}
	for k, layers := range s.layers {
		for _, b := range layers {
			for _, c := range chains[b.Volume] {
				at := c.Place()
				at.Chunk.Volume = 0
				if places[at] == nil {
					places[at] = new([2]extent.Leaf)
				}
				places[at][k].Inherit(c.At(b.Version))
			}
		}
	}
	if !s.restricted && (s.loss[0].Is() || s.loss[1].Is()) {
		next = eachLosablePlace(s, places, first, limit.least, next, fn)
	}
	for _, at := range slices.SortedFunc(maps.Keys(places), extent.LeafID.Compare) {
		l := places[at]
		if at.Chunk.Index < next {
			l[0].SetLoss(s.loss[0], at.Chunk.Index, at.Index)
			l[1].SetLoss(s.loss[1], at.Chunk.Index, at.Index)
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

// step passes the places of one step to fn, which reports whether it can take another chunk.
func step(w *content.Walk, end stepEnd, fn func(extent.Chain) bool) (next uint32, err error) {
	next = end.most
	chunk := NoChunk
	leaves := 0
	room := true
	err = w.Each(func(c extent.Chain) bool {
		at := c.Place().Chunk.Index
		if at >= end.most || at != chunk && at >= end.least && (!room || leaves >= end.leaves) {
			next = min(at, end.most)
			return false
		}
		chunk, leaves, room = at, leaves+len(c), fn(c)
		return true
	})
	return next, err
}
