package blockstore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/storage/blockstore/inspect"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The copysets of an agedDisk. In the first two, volume 0 has a snapshot, and volume 1 is its clone.
const (
	// shuffledSet was written in random order, so its chunks are rewritten.
	shuffledSet layout.CopysetID = 1 + iota
	// overwrittenSet was written in order and then overwritten in places, so its blocks return.
	overwrittenSet
	// fillerSet is the first of those that fill the disk.
	fillerSet
)

// agedDisk is a harness whose store has a fixed capacity, and needs defragmentation.
type agedDisk struct {
	*harness
	// capacity and target are the size of the disk and the part that is in use during a pass, in blocks.
	capacity, target int
	// fillers is the number of chunks that fill the disk.
	fillers int
	// planned counts the moves. Of the evacuated blocks, kept are some that only versions have, and intoGaps those that
	// moved while no area was empty. overtaken counts the copies that a write has made obsolete.
	planned                   placement.Counts
	kept, intoGaps, overtaken int
	// checked counts the crashes.
	checked int
}

func newAgedDisk(t *testing.T, seed uint64, areas, percent int) *agedDisk {
	a := &agedDisk{harness: newHarness(t, seed), capacity: areas * stretchBlocks}
	a.target = (a.capacity*percent + 99) / 100
	a.d.opts.Capacity = int64(a.capacity) * layout.BlockSize
	a.reopen()
	a.s.file.Unallocate(a.keep(a.capacity - a.used())) // so that the file has its full size
	return a
}

func (a *agedDisk) used() int { return int(a.s.Usage().Used / layout.BlockSize) }

func (a *agedDisk) sets() []layout.CopysetID { return slices.Sorted(maps.Keys(a.now)) }

func (a *agedDisk) checkpoint() {
	for _, id := range a.sets() {
		a.freeze(id, a.now[id])
	}
	a.commitAll()
}

// write writes n blocks. It creates the copyset if necessary.
func (a *agedDisk) write(id layout.CopysetID, ch layout.ChunkID, first, n int) {
	if a.now[id] == nil {
		a.create(id)
	}
	p := a.randData(n * layout.BlockSize)
	a.fail(a.copyset(id).Write(ch, uint32(first*layout.BlockSize), p, nil))
	a.now[id].write(ch, first*layout.BlockSize, p)
}

// writeLogged writes n blocks, which the log holds too.
func (a *agedDisk) writeLogged(id layout.CopysetID, ch layout.ChunkID, first, n int) {
	x := a.log(n)
	a.fail(a.copyset(id).Adopt(ch, uint32(first*layout.BlockSize), x.data, nil, x.runs))
	a.now[id].write(ch, first*layout.BlockSize, x.data)
}

func (a *agedDisk) discard(id layout.CopysetID, ch layout.ChunkID, first, n int) {
	a.fail(a.copyset(id).Discard(ch, uint32(first*layout.BlockSize), uint32(n*layout.BlockSize)))
	a.now[id].unmap(ch, first*layout.BlockSize, n*layout.BlockSize, false)
}

// take takes a version of a volume.
func (a *agedDisk) take(id layout.CopysetID, v layout.VolumeID) modelVersion {
	m := a.now[id]
	x := modelVersion{v, m.last[v] + 1}
	a.fail(a.copyset(id).History().Take(v, x.n))
	m.take(v, x.n)
	return x
}

// filler returns the i-th chunk that fills the disk.
func filler(i int) (layout.CopysetID, layout.ChunkID) {
	volume := i / modelChunks
	return fillerSet + layout.CopysetID(volume/modelVolumes), layout.ChunkID{Volume: layout.VolumeID(volume % modelVolumes), Index: uint32(i % modelChunks)}
}

// fill writes new chunks until so many blocks are in use.
func (a *agedDisk) fill(blocks int) {
	a.checkpoint()
	for ; a.used() < blocks; a.fillers++ {
		id, ch := filler(a.fillers)
		a.write(id, ch, 0, min(modelBlocks, blocks-a.used()))
	}
	a.checkpoint()
}

// keep allocates n blocks without writing them. Multiples of an area take empty areas.
func (a *agedDisk) keep(n int) []Blocks {
	runs, err := a.s.file.Allocate(uint32(n), nil)
	a.fail(err)
	return runs
}

// scatter fills the disk to its target with chunks that need rewrites and returns. Most free blocks are in empty areas.
func (a *agedDisk) scatter() {
	const piece, distance = 2, 16
	spare := (a.capacity - a.target - stretchBlocks/2) / stretchBlocks * stretchBlocks
	empty := a.keep(spare)
	a.write(overwrittenSet, layout.ChunkID{}, 0, modelBlocks)
	for _, k := range a.rng.Perm(modelChunks * modelBlocks) {
		a.write(shuffledSet, layout.ChunkID{Index: uint32(k % modelChunks)}, k/modelChunks, 1)
	}
	a.fill(a.target + spare)

	for _, id := range []layout.CopysetID{overwrittenSet, fillerSet} {
		for first := distance; first < modelBlocks; first += distance {
			a.write(id, layout.ChunkID{}, first, piece)
		}
		a.writeLogged(id, layout.ChunkID{}, distance/2, piece)
	}
	a.writeLogged(shuffledSet, layout.ChunkID{Index: 1}, 0, piece)
	for _, id := range []layout.CopysetID{shuffledSet, overwrittenSet} {
		a.fail(a.now[id].rebase(a.copyset(id), 1, a.take(id, 0)))
		a.write(id, layout.ChunkID{Volume: 1}, 0, piece)
	}
	a.checkpoint()
	a.s.file.Unallocate(empty)
}

// perforate fills the disk completely, and then discards stripes down to its target, so that at most one area is empty.
// What is left of every fourth chunk goes to a version.
func (a *agedDisk) perforate() {
	const stripe, left = 16, 4
	empty := a.keep(int(min(a.s.file.Layout().Empty, stretchBlocks)))
	a.fill(a.capacity - int(a.s.Usage().PendingFree/layout.BlockSize))
	a.s.file.Unallocate(empty)
	for i := 0; a.used() > a.target; i++ {
		id, ch := filler(i)
		for first := 0; first < modelBlocks && a.used() > a.target; first += stripe {
			a.discard(id, ch, first, min(stripe-left, a.used()-a.target))
		}
		if ch.Volume == 1 && ch.Index == 1 {
			a.take(id, ch.Volume)
			a.discard(id, ch, 0, modelBlocks)
		}
	}
	a.checkpoint()
}

// pass defragments all chunks once, with a crash at every so many file operations.
func (a *agedDisk) pass(every int) {
	if used := a.used(); used < a.target || used > a.target+a.capacity/50 {
		a.t.Fatalf("%d of %d blocks are in use, want %d", used, a.capacity, a.target)
	}
	a.mu.Lock()
	a.armed, a.every = 1+a.rng.IntN(every), every
	a.mu.Unlock()

	for _, id := range a.sets() {
		chunks, err := a.copyset(id).StoredChunks()
		a.fail(err)
		for _, ch := range chunks {
			a.defragment(id, ch)
			a.checkCrashes()
		}
	}
	a.checkpoint()
	a.arm(0)
	a.checkCrashes()
}

// defragment does a step. Between the copy and the exchange, a host overwrites blocks, which must succeed, and there may
// be a snapshot and a checkpoint. The checkpoint after the exchange may wait for the copies of the next step.
func (a *agedDisk) defragment(id layout.CopysetID, ch layout.ChunkID) {
	noneEmpty := a.s.file.Layout().Empty == 0
	step, err := a.copyset(id).Defragment(ch, 0)
	a.fail(err)
	g := step.Copies
	if g == nil {
		return
	}
	a.planned.Returned += step.Planned.Returned
	a.planned.Rewritten += step.Planned.Rewritten
	a.planned.Evacuated += step.Planned.Evacuated
	if step.Found.Blocks == 0 {
		a.kept += step.Planned.Evacuated
	}
	if noneEmpty {
		a.intoGaps += step.Planned.Evacuated
	}

	copied := len(g.moves)
	some := func() int { return int(g.moves[a.rng.IntN(copied)].Block) }
	a.write(id, ch, some(), 1)
	a.commitAll()
	if a.rng.IntN(2) == 0 {
		a.take(id, ch.Volume)
	}
	a.writeLogged(id, ch, some(), 1)
	if a.rng.IntN(3) == 0 {
		a.checkpoint()
	}

	moved, err := g.c.Exchange(g)
	a.fail(err)
	a.overtaken += copied - moved
	a.write(id, ch, some(), 1)
	a.checkBalance()
	a.freeze(id, a.now[id])
	if a.rng.IntN(2) == 0 {
		a.commitAll()
	}
}

// checkCrashes inspects and opens what each crash so far has left.
func (a *agedDisk) checkCrashes() {
	a.mu.Lock()
	crashes := a.crashes
	a.crashes = nil
	a.mu.Unlock()

	for _, left := range crashes {
		a.checked++
		s, err := inspect.Open(left.disk.fs, testDir, left.disk.index)
		a.fail(err)
		found := func(f inspect.Finding) { a.t.Fatalf("crash %d: %+v", a.checked, f) }
		a.fail(errors.Join(s.Walk(a.t.Context(), nil, found), s.Verify(a.t.Context(), func(int) {}, found), s.Close()))

		after := &harness{t: a.t}
		after.restart(left)
		after.checkBalance()
		a.fail(after.s.Close())
	}
}

// TestCrashGather: content, snapshots, clones and log entries survive a crash at any file operation of each rule of
// defragmentation, among writes that never fail. A disk that is 95 % full is not evacuated.
func TestCrashGather(t *testing.T) {
	testenv.Slow(t)
	for _, c := range []struct {
		areas, percent int
		evacuates      bool
		// every is the distance between crashes with -short, in file operations.
		every int
	}{{24, 70, true, 61}, {32, 95, false, 61}} {
		t.Run(fmt.Sprint(c.percent), func(t *testing.T) {
			every := scaled(1, c.every)
			if testenv.Race {
				every *= 5
			}
			a := newAgedDisk(t, 0, c.areas, c.percent)
			a.scatter()
			a.pass(every)
			for len(a.logged) > 0 {
				a.unlog(0)
			}
			a.pass(every)
			a.perforate()
			a.pass(every)
			a.pass(every)
			a.reopen()
			a.fail(a.s.Close())

			t.Logf("%d crashes, %+v, %d of versions, %d into gaps, %d overtaken", a.checked, a.planned, a.kept, a.intoGaps, a.overtaken)
			if min(a.checked, a.planned.Returned, a.planned.Rewritten, a.overtaken) == 0 {
				t.Error("there was no crash, no return or no rewrite, or no write has overtaken a copy")
			}
			if c.evacuates && min(a.kept, a.intoGaps, a.planned.Evacuated-a.kept, a.planned.Evacuated-a.intoGaps) == 0 {
				t.Error("a kind of evacuation is missing")
			}
			if !c.evacuates && a.planned.Evacuated > 0 {
				t.Error("the full disk was evacuated")
			}
		})
	}
}
