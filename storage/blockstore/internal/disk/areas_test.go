package disk

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

func checkAreas(t *testing.T, a *allocator.Allocator) {
	t.Helper()
	if err := allocator.Check(a); err != nil {
		t.Fatal(err)
	}
}

// churned returns a file with so many blocks in use, which were overwritten at random 20 times over, where they are, and
// in how many runs they were written.
func churned(t *testing.T, used int) (f *File, blocks []extent.Addr, writes, runs int) {
	t.Helper()
	f = newTestFile(t, 16*allocator.AreaBlocks*layout.BlockSize)
	rng := rand.New(rand.NewPCG(1, 2))
	for range used {
		runs, err := f.Allocate(1, nil)
		if err != nil {
			t.Fatal(err)
		}
		blocks = append(blocks, runs[0].Start)
	}
	var last extent.Addr
	for range 20 * used {
		r, err := f.Allocate(1, nil)
		if err != nil {
			t.Fatal(err)
		}
		if r[0].Start != last+1 {
			runs++
		}
		writes++
		last = r[0].Start
		i := rng.IntN(used)
		f.Retire(1)
		f.Release([]extent.Run{{Start: blocks[i], N: 1}}, false)
		blocks[i] = last
	}
	return f, blocks, writes, runs
}

// TestSpread: random overwrites of a full volume lie together, because the file grows, but to not more than twice what is
// used.
func TestSpread(t *testing.T) {
	const used = 64 * allocator.AreaBlocks
	f, _, writes, runs := churned(t, used)
	if size := f.alloc.Size(); size > 2*used+16*allocator.AreaBlocks+allocator.AreaBlocks {
		t.Fatalf("%d blocks for %d", size, used)
	}
	t.Logf("%.1f blocks a run, file %d for %d", float64(writes)/float64(runs), f.alloc.Size(), used)
	if writes < 3*runs {
		t.Fatal("the runs are short")
	}
	checkAreas(t, &f.alloc)
}

// TestSpreadMany: a volume that was overwritten at random is overwritten again in large pieces, three times over. They
// lie together, and the file grows to not more than three times what is used.
func TestSpreadMany(t *testing.T) {
	const used, piece = 64 * allocator.AreaBlocks, 256
	f, blocks, _, _ := churned(t, used)
	runs := 0
	for i := 0; i < 3*used; i += piece {
		r, err := f.Allocate(piece, nil)
		if err != nil {
			t.Fatal(err)
		}
		runs += len(r)
		old := blocks[i%used : i%used+piece]
		at := 0
		f.Retire(piece)
		for _, r := range r {
			for b := range extent.Addr(r.N) {
				f.Release([]extent.Run{{Start: old[at], N: 1}}, false)
				old[at] = r.Start + b
				at++
			}
		}
		if _, err := f.Allocate(1, nil); err != nil { // small writes go on beside
			t.Fatal(err)
		}
	}
	if size := f.alloc.Size(); size > 3*used+16*allocator.AreaBlocks+allocator.AreaBlocks {
		t.Fatalf("%d blocks for %d", size, used)
	}
	t.Logf("%.1f blocks a run, file %d for %d", 3*float64(used)/float64(runs), f.alloc.Size(), used)
	if 3*used < 16*runs {
		t.Fatal("the runs are short")
	}
	checkAreas(t, &f.alloc)
}

// TestSpreadShort: a disk that is short of room is not asked at each allocation.
func TestSpreadShort(t *testing.T) {
	fs := &counting{FS: vfstest.NewMem(), free: 1 << 20}
	f := NewFile(fs, ".", 0, 0, 16*allocator.AreaBlocks*layout.BlockSize, 1)
	if err := errors.Join(f.Format([16]byte{1}), f.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	f.alloc.Extend(8 * allocator.AreaBlocks)
	for b := extent.Addr(1); b < 8*allocator.AreaBlocks; b++ {
		if b%4 != 0 {
			f.alloc.Reserve(b, 1)
		}
	}
	for range allocator.AreaBlocks {
		if _, err := f.Allocate(1, nil); err != nil {
			t.Fatal(err)
		}
	}
	if fs.asked != 1 {
		t.Errorf("asked %d times", fs.asked)
	}
}

// counting is a file system with little room that counts how often it is asked for it.
type counting struct {
	vfs.FS
	free  int64
	asked int
}

func (c *counting) Space(dir string) (vfs.Space, error) {
	c.asked++
	s, err := c.FS.Space(dir)
	s.Free = c.free
	return s, err
}

func newTestFile(t *testing.T, growStep int64) *File {
	t.Helper()
	fs := vfstest.NewMem()
	f := NewFile(fs, ".", 0, 0, growStep, 1)
	if err := errors.Join(f.Format([16]byte{1}), f.Open([16]byte{1})); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
	return f
}
