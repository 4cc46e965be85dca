package blockstore

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const stretchBlocks = placement.StretchBlocks

// scatterInto writes the chunk's first n blocks one by one in random order, interleaved with those of another chunk, and commits
// them.
func scatterInto(t testing.TB, c *Copyset, ch layout.ChunkID, n int, seed uint64) []byte {
	t.Helper()
	want := pattern(seed, n*layout.BlockSize)
	other := layout.ChunkID{Volume: 99, Index: ch.Index}
	for _, b := range rand.New(rand.NewPCG(seed, 5)).Perm(n) {
		mustWrite(t, c, ch, uint32(b)*layout.BlockSize, want[b*layout.BlockSize:(b+1)*layout.BlockSize])
		mustWrite(t, c, other, uint32(b)*layout.BlockSize, want[:layout.BlockSize])
	}
	mustCommit(t, c.s, c.Freeze(nil))
	return want
}

func scatterOf(t testing.TB, c *Copyset, ch layout.ChunkID) Scatter {
	t.Helper()
	x, err := c.Scatter(ch)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// gatherAll defragments a whole chunk and returns the number of blocks moved.
func gatherAll(t testing.TB, c *Copyset, ch layout.ChunkID) (moved int) {
	t.Helper()
	for first := uint32(0); ; {
		step, err := c.Defragment(ch, first)
		if err != nil {
			t.Fatal(err)
		}
		if step.Copies != nil {
			n, err := c.Exchange(step.Copies)
			if err != nil {
				t.Fatal(err)
			}
			moved += n
		}
		first = step.Next
		if first == 0 {
			return moved
		}
	}
}

func mustGather(t testing.TB, c *Copyset, ch layout.ChunkID) *Gathered {
	t.Helper()
	step, err := c.Defragment(ch, 0)
	if err != nil || step.Copies == nil {
		t.Fatalf("defragment: %+v, %v", step, err)
	}
	return step.Copies
}

// copyAnyway is a step of defragmentation that may move any block: of versions or not, useful or not, durable or not.
// Half of the time it is the real one. It returns nil if nothing was copied.
func copyAnyway(t testing.TB, c *Copyset, ch layout.ChunkID, rng *rand.Rand) *Gathered {
	t.Helper()
	var moves []extent.Move
	plan := func(s placement.Stretch) []extent.Move {
		for _, b := range slices.Concat(s.Current, s.Kept) {
			if rng.IntN(4) == 0 {
				continue
			}
			if runs, err := c.s.file.Allocate(1, nil); err == nil {
				moves = append(moves, extent.Move{Block: b.Number, From: b.Entry, To: runs[0].Start})
			}
		}
		return moves
	}

	var step DefragStep
	var err error
	if rng.IntN(2) == 0 {
		step, err = c.Defragment(ch, 0)
	} else {
		step, err = c.defragment(ch, 0, plan)
	}
	if err != nil {
		t.Error(err)
	}
	return step.Copies
}

// settled commits the copysets, and returns the store's space after checking that it adds up and nothing is pending.
func settled(t testing.TB, s *Store, cs ...*Copyset) Space {
	t.Helper()
	for _, c := range cs {
		mustCommit(t, s, c.Freeze(nil))
	}
	s.Usage()
	u := s.Space()
	sum := layout.BlockSize + u.Incoming + u.Logged + u.Reclaimable + u.Spare + u.Holes
	for _, v := range u.Volumes {
		sum += v.Content + v.Versions
	}
	if sum != u.File || u.Reclaimable != 0 || u.Incoming != 0 {
		t.Fatalf("the space does not balance: %+v is %d", u, sum)
	}
	return u
}

// TestGather: blocks that were written in random order become contiguous. Their content and the space used stay the same, also after
// reopening.
func TestGather(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	c := create(t, s, 1)
	const blocks = 2*stretchBlocks + 100
	want := scatterInto(t, c, chunk0, blocks, 1)
	before := scatterOf(t, c, chunk0)
	used := settled(t, s, c)
	if before.Blocks != blocks || before.Pieces < blocks/2 || before.Least != 1 {
		t.Fatalf("not scattered: %+v", before)
	}
	if moved := gatherAll(t, c, chunk0); moved != blocks {
		t.Errorf("%d of %d blocks moved", moved, blocks)
	}
	if !c.Changed() {
		t.Error("nobody would make it durable")
	}
	mustRead(t, c, chunk0, 0, want)
	after := scatterOf(t, c, chunk0)
	if after.Pieces > 6 || after.Changes == before.Changes {
		t.Errorf("%+v became %+v", before, after)
	}
	if moved := gatherAll(t, c, chunk0); moved != 0 {
		t.Errorf("%d blocks moved again", moved)
	}
	now := settled(t, s, c)
	if c.Changed() {
		t.Error("changed after a checkpoint")
	}
	if now.Volumes[chunk0.Volume] != used.Volumes[chunk0.Volume] {
		t.Errorf("space %+v became %+v", used, now)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = d.open(t)
	if c, _ = s.Copyset(1); c == nil {
		t.Fatal("no copyset")
	}
	mustRead(t, c, chunk0, 0, want)
	if again := scatterOf(t, c, chunk0); again.Pieces != after.Pieces || again.Blocks != after.Blocks {
		t.Errorf("%+v after a reopen, was %+v", again, after)
	}
}

// TestExchangeAmongChanges: Exchange skips blocks that were overwritten, discarded or deleted since they were copied, and frees
// their copies.
func TestExchangeAmongChanges(t *testing.T) {
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	want := scatterInto(t, c, chunk0, stretchBlocks, 2)
	g := mustGather(t, c, chunk0)
	newer := pattern(3, 3*layout.BlockSize)
	mustWrite(t, c, chunk0, 10*layout.BlockSize, newer)
	mustWrite(t, c, chunk0, 100*layout.BlockSize+512, newer[:512])
	if err := c.Discard(chunk0, 50*layout.BlockSize, layout.BlockSize); err != nil {
		t.Fatal(err)
	}
	copy(want[10*layout.BlockSize:], newer)
	copy(want[100*layout.BlockSize+512:], newer[:512])
	clear(want[50*layout.BlockSize : 51*layout.BlockSize])
	moved, err := c.Exchange(g)
	if err != nil || moved != stretchBlocks-5 {
		t.Errorf("moved %d, %v", moved, err)
	}
	mustRead(t, c, chunk0, 0, want)
	settled(t, s, c)

	scatterInto(t, c, chunk0, stretchBlocks, 4)
	g = mustGather(t, c, chunk0)
	if err := c.DeleteVolume(chunk0.Volume); err != nil {
		t.Fatal(err)
	}
	if moved, err := c.Exchange(g); moved != 0 || err != nil {
		t.Errorf("of a deleted volume moved %d, %v", moved, err)
	}
	g.Drop() // already finished
	settled(t, s, c)

	scatterInto(t, c, chunk0, stretchBlocks, 5)
	g = mustGather(t, c, chunk0)
	if err := s.Remove(1); err != nil {
		t.Fatal(err)
	}
	if moved, err := c.Exchange(g); moved != 0 || err != nil {
		t.Errorf("of a removed copyset moved %d, %v", moved, err)
	}
	settled(t, s)
}

// TestGatheredHolds: the blocks of a range that is being defragmented are not reused, even if they are overwritten. Otherwise an
// address could refer to other data by the time Exchange compares it.
func TestGatheredHolds(t *testing.T) {
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	scatterInto(t, c, chunk0, stretchBlocks, 1)
	for _, end := range []func(g *Gathered){
		func(g *Gathered) { g.Drop() },
		func(g *Gathered) {
			if n, err := c.Exchange(g); n != 0 || err != nil {
				t.Errorf("exchanged %d, %v", n, err)
			}
		},
	} {
		g := mustGather(t, c, chunk0)
		scatterInto(t, c, chunk0, stretchBlocks, 2)
		s.Usage()
		if u := s.Space(); u.Reclaimable < stretchBlocks*layout.BlockSize || u.Incoming != g.Bytes() || g.Bytes() != stretchBlocks*layout.BlockSize {
			t.Errorf("while it is gathered: %+v", u)
		}
		end(g)
		settled(t, s, c)
	}
}

// TestGatherVersions: a block moves for all versions that share it, including one that was taken during the copy. So no block is
// duplicated, and the move creates no difference between versions.
func TestGatherVersions(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	c := create(t, s, 1)
	first := scatterInto(t, c, chunk0, stretchBlocks, 1)
	if err := c.History().Take(1, 1); err != nil {
		t.Fatal(err)
	}
	second := slices.Concat(pattern(9, layout.BlockSize), first[layout.BlockSize:])
	mustWrite(t, c, chunk0, 0, second[:layout.BlockSize])
	before := settled(t, s, c).Volumes[1]
	g := mustGather(t, c, chunk0)
	if err := c.History().Take(1, 2); err != nil {
		t.Fatal(err)
	}
	if moved, err := c.Exchange(g); moved != stretchBlocks || err != nil {
		t.Fatalf("%d blocks moved, %v", moved, err)
	}
	if after := settled(t, s, c); after.Volumes[1] != before || after.Reclaimable != 0 || scatterOf(t, c, chunk0).Pieces != 1 {
		t.Errorf("%+v, before %+v", after, before)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	c, err := d.open(t).Copyset(1)
	if err != nil {
		t.Fatal(err)
	}
	mustReadVersion(t, c, 1, chunk0, first)
	mustReadVersion(t, c, 2, chunk0, second)
	if changed, err := diffBlocks(c, 1, 1, 2); len(changed) != 1 || err != nil {
		t.Errorf("%v differ, %v", changed, err)
	}
}

// TestGatherLeaves: blocks that wait for a checkpoint or are damaged do not move.
func TestGatherLeaves(t *testing.T) {
	d := newDisk(t)
	s := d.open(t)
	c := create(t, s, 1)
	want := scatterInto(t, c, chunk0, stretchBlocks, 1)
	mustWrite(t, c, chunk0, 0, want[:layout.BlockSize])
	if moved := gatherAll(t, c, chunk0); moved != 0 {
		t.Errorf("one leaf waits for a checkpoint, %d blocks moved", moved)
	}
	mustCommit(t, s, c.Freeze(nil))

	bad := addrOf(t, c, chunk0, 7)
	d.flip(t, bad)
	if moved := gatherAll(t, c, chunk0); moved != stretchBlocks-1 || addrOf(t, c, chunk0, 7) != bad {
		t.Errorf("one block is damaged, %d blocks moved", moved)
	}
	d.flip(t, bad)
	mustRead(t, c, chunk0, 0, want)
	settled(t, s, c)
}

// TestGatherReturns: overwritten blocks return to the gaps that they left, and nothing else is copied. A gap that a
// version or a reader still has is not used.
func TestGatherReturns(t *testing.T) {
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	first := pattern(1, stretchBlocks*layout.BlockSize)
	mustWrite(t, c, chunk0, 0, first)
	home := addrOf(t, c, chunk0, 0)
	if err := c.History().Take(1, 1); err != nil {
		t.Fatal(err)
	}
	want := slices.Clone(first)
	const writes, length = 8, 3 * layout.BlockSize
	for i := range writes {
		at := i * 32 * layout.BlockSize
		copy(want[at:], pattern(uint64(2+i), length))
		mustWrite(t, c, chunk0, uint32(at), want[at:at+length])
	}
	settled(t, s, c)
	if moved := gatherAll(t, c, chunk0); moved != 0 {
		t.Errorf("a version has the gaps, %d blocks moved", moved)
	}
	mustReadVersion(t, c, 1, chunk0, first)

	slot, err := c.content.Lookup(chunk0, 0, make([]extent.Entry, 1))
	if err := errors.Join(err, deleteVersion(c, 1, 1)); err != nil {
		t.Fatal(err)
	}
	mustCommit(t, s, c.Freeze(nil))
	if moved := gatherAll(t, c, chunk0); moved != 0 {
		t.Errorf("a reader may have the gaps, %d blocks moved", moved)
	}
	c.content.Unpin(slot)
	settled(t, s, c)

	moved := gatherAll(t, c, chunk0)
	if x := scatterOf(t, c, chunk0); moved != writes*length/layout.BlockSize || x.Pieces != 1 || addrOf(t, c, chunk0, 0) != home {
		t.Errorf("%d blocks moved: %+v", moved, x)
	}
	mustRead(t, c, chunk0, 0, want)
	settled(t, s, c)
}

// TestExchangeTwice: a block that was copied twice in one step is moved and freed once.
func TestExchangeTwice(t *testing.T) {
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	want := scatterInto(t, c, chunk0, 1, 1)
	step, err := c.defragment(chunk0, 0, func(x placement.Stretch) []extent.Move {
		runs, _ := s.file.Allocate(2, nil)
		return []extent.Move{{From: x.Current[0].Entry, To: runs[0].Start}, {From: x.Current[0].Entry, To: runs[0].Start + 1}}
	})
	if err != nil {
		t.Fatal(err)
	}
	if moved, err := c.Exchange(step.Copies); moved != 1 || err != nil {
		t.Errorf("%d blocks moved, %v", moved, err)
	}
	mustRead(t, c, chunk0, 0, want)
	settled(t, s, c)
}

// TestGatherLogged: blocks that the raft log refers to do not move until it releases them.
func TestGatherLogged(t *testing.T) {
	s := newDisk(t).open(t)
	c := create(t, s, 1)
	var held [][]Blocks
	want := pattern(1, stretchBlocks*layout.BlockSize)
	for _, b := range rand.New(rand.NewPCG(1, 1)).Perm(stretchBlocks) {
		p := want[b*layout.BlockSize : (b+1)*layout.BlockSize]
		runs, err := s.StoreBlocks(p)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Adopt(chunk0, uint32(b)*layout.BlockSize, p, nil, runs); err != nil {
			t.Fatal(err)
		}
		held = append(held, runs)
	}
	mustCommit(t, s, c.Freeze(nil))
	if moved := gatherAll(t, c, chunk0); moved != 0 {
		t.Errorf("%d blocks moved that the log has", moved)
	}
	for _, runs := range held {
		s.ReleaseBlocks(runs)
	}
	if moved := gatherAll(t, c, chunk0); moved != stretchBlocks {
		t.Errorf("%d blocks moved", moved)
	}
	mustRead(t, c, chunk0, 0, want)
	settled(t, s, c)
}

// TestGatherFull: without less fragmented free space, nothing moves and nothing is lost.
func TestGatherFull(t *testing.T) {
	d := newDisk(t)
	d.opts.Capacity = (3*stretchBlocks + 1) * layout.BlockSize
	s := d.open(t)
	c := create(t, s, 1)
	want := scatterInto(t, c, chunk0, stretchBlocks, 1)
	mustWrite(t, c, layout.ChunkID{Volume: 98}, 0, pattern(2, (stretchBlocks-10)*layout.BlockSize))
	mustCommit(t, s, c.Freeze(nil))
	if step, err := c.Defragment(chunk0, 0); step.Copies != nil || err != nil {
		t.Errorf("in a full store: %+v, %v", step, err)
	}
	mustRead(t, c, chunk0, 0, want)
	settled(t, s, c)
}
