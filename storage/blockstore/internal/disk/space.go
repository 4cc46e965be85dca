package disk

import (
	"errors"
	"fmt"
	"math"
	"path"
	"sort"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/allocator"
	"github.com/ashlar-storage/ashlar/storage/blockstore/internal/extent"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

const (
	// punchMin is the shortest run whose disk space is returned to the file system, in blocks, except by RestoreReserve.
	punchMin = 1 << 20 / layout.BlockSize
	// When the file grows to avoid fragmentation, it leaves 1/outsideShare of all free space to the file system.
	outsideShare = 5
	// tightBlocks is the number of blocks to allocate before checking again for free space, after the disk was nearly
	// full or refused to grow the file.
	tightBlocks = 64 << 20 / layout.BlockSize
	// holesPerGrowth bounds the holes that are filled in one step of growth.
	holesPerGrowth = 64
	// surplusRuns bounds the runs that one call of GiveBack deallocates.
	surplusRuns = 1024
	// fragmentRuns is the number of short runs after which one call of RestoreReserve begins no further area, because
	// each one delays the writes. With less than half of the reserve left, that number is surplusRuns.
	fragmentRuns = 256
)

// space allocates the blocks of the data file. It grows the file when free blocks run low, and returns disk space to
// the file system.
type space struct {
	raw
	alloc    allocator.Allocator
	capacity atomic.Int64 // blocks, 0: the file system's; see ProbeMaxSize
	reserve  int64        // bytes
	growStep int64        // bytes
	growMu   sync.Mutex
	growing  atomic.Pointer[int64] // during fallocate: the file system's free space before it, in bytes
	tight    atomic.Int64          // blocks to allocate before spread checks the free space again
	turnover atomic.Int64          // see Turnover
	settle   sync.Once             // runs markHoles
	noPunch  bool                  // guarded by growMu: the file system cannot punch holes
}

// Allocate allocates n blocks and appends them to runs, growing the file as needed. If that would use the reserve, it
// allocates nothing and returns ErrNoSpace.
func (b *space) Allocate(n uint32, runs []extent.Run) ([]extent.Run, error) {
	b.settle.Do(b.markHoles)
	for force := false; ; {
		out, res := b.alloc.Take(n, force, runs)
		switch res {
		case allocator.Done:
			b.turnover.Add(int64(n))
			return out, nil
		case allocator.Full:
			return runs, fmt.Errorf("%w: the capacity is exhausted", ErrNoSpace)
		case allocator.Fragmented:
			b.spread(n, allocator.StreamOf(n))
			force = true
		case allocator.Grow:
			if err := b.grow(n); err != nil {
				return runs, err
			}
			force = true
		}
	}
}

// spread grows the file although it has free blocks, because they are so fragmented that a large write would become
// many small ones. It stops when the file has as many free blocks as stream s allows, or before the disk gets nearly
// full.
func (b *space) spread(n uint32, s allocator.Stream) {
	if b.tight.Load() > 0 && b.tight.Add(-int64(n)) > 0 {
		return
	}
	b.growMu.Lock()
	defer b.growMu.Unlock()
	c := b.alloc.Counts()
	if spareLeft(c, s) <= 0 || c.Empty >= int64(max(n, allocator.AreaBlocks)) { // another caller may have grown it
		return
	}
	left := b.spreadLeft(c)
	b.noteGrowth(c, left)
	if left == 0 {
		b.tight.Store(tightBlocks)
		return
	}
	// A failure, such as an exceeded quota, is harmless: the fragments can still be used.
	step := min(b.growStep, left*layout.BlockSize)
	_, ok, err := b.fillHole(step)
	if err == nil && !ok {
		err = b.extend(layout.BlockSize, step)
	}
	if err != nil {
		b.tight.Store(tightBlocks)
	}
}

// spareLeft returns how many more free blocks the file may have for stream s.
func spareLeft(c allocator.Counts, s allocator.Stream) int64 {
	return allocator.SpareOf(s)*(c.Used+c.Pending) - c.Free
}

// noteGrowth returns by how many blocks spread may still grow the file, and tells the allocator. left is from spreadLeft.
func (b *space) noteGrowth(c allocator.Counts, left int64) int64 {
	growth := max(0, min(spareLeft(c, allocator.Whole), left))
	b.alloc.SetGrowth(uint64(growth))
	return growth
}

// spreadLeft returns how many blocks the file system and the capacity have left for spread, in whole areas.
func (b *space) spreadLeft(c allocator.Counts) int64 {
	space, err := b.fs.Space(b.dir)
	if err != nil {
		return 0
	}
	outside := (space.Free - b.reserve) / layout.BlockSize
	left := outside - (outside+c.Free)/outsideShare
	if capacity := b.capacity.Load(); capacity > 0 {
		left = min(left, capacity-c.File+c.Holes)
	}
	return max(left, 0) / allocator.AreaBlocks * allocator.AreaBlocks
}

// grows records the file system's free space until the returned function is called. The file system allocates space
// gradually, which can take seconds, and the allocator counts it only at the end, so Usage would miss it in between.
// growMu must be held.
func (b *space) grows() (done func()) {
	if space, err := b.fs.Space(b.dir); err == nil {
		b.growing.Store(&space.Free)
	}
	return func() { b.growing.Store(nil) }
}

// fillHole allocates disk space for a hole of up to most bytes. growMu must be held.
func (b *space) fillHole(most int64) (extent.Run, bool, error) {
	r, ok := b.alloc.TakeHole(uint32(min(most/layout.BlockSize, 1<<30)))
	if !ok {
		return r, false, nil
	}
	defer b.grows()()
	if err := b.f.Preallocate(int64(r.Start)*layout.BlockSize, int64(r.N)*layout.BlockSize, true); err != nil {
		b.alloc.PutHole(r)
		return r, false, WrapIO("grow", err)
	}
	b.alloc.FillHole(r)
	return r, true, nil
}

// grow ensures that at least n blocks are free. It fills holes first, and then extends the file.
func (b *space) grow(n uint32) error {
	b.growMu.Lock()
	defer b.growMu.Unlock()
	need := func() int64 {
		return (int64(n) - b.alloc.Counts().Free) * layout.BlockSize
	}
	missing := need()
	if missing <= 0 {
		return nil
	}
	space, err := b.fs.Space(b.dir)
	if err != nil {
		return &IOError{Op: "grow", Err: err}
	}
	room := space.Free - b.reserve
	if room < missing {
		return fmt.Errorf("%w: the file system has %d bytes free, the reserve is %d", ErrNoSpace, space.Free, b.reserve)
	}
	step := min(max(b.growStep, missing), room) / layout.BlockSize * layout.BlockSize
	for i := 0; step > 0 && (i < holesPerGrowth || need() > 0); i++ {
		r, ok, err := b.fillHole(step)
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		step -= int64(r.N) * layout.BlockSize
	}
	missing = need()
	if missing <= 0 {
		return nil
	}
	return b.extend(missing, step)
}

// extend extends the file by step bytes, or by as little as missing if space is short. growMu must be held.
func (b *space) extend(missing, step int64) error {
	size := b.alloc.Size()
	most := int64(1) << 62
	if c := b.capacity.Load(); c > 0 {
		most = (c - int64(size)) * layout.BlockSize
	}
	if most < missing {
		// The rest of the capacity is in pending blocks.
		return fmt.Errorf("%w: the capacity is exhausted", ErrNoSpace)
	}
	step = min(max(step, missing), most) / layout.BlockSize * layout.BlockSize
	defer b.grows()()
	for {
		err := b.f.Preallocate(int64(size)*layout.BlockSize, step, false)
		if err == nil {
			break
		}
		if !isFull(err) || step == missing {
			if errors.Is(err, syscall.EFBIG) {
				b.bound(int64(size))
			}
			return WrapIO("grow", err)
		}
		step = max(step/4/layout.BlockSize*layout.BlockSize, missing)
	}
	b.alloc.Extend(size + extent.Addr(step/layout.BlockSize))
	return nil
}

// punch deallocates a run's disk space. If it returns false, the run keeps its space.
func (b *space) punch(r extent.Run) bool {
	b.growMu.Lock()
	defer b.growMu.Unlock()
	if b.noPunch {
		return false
	}
	err := b.f.PunchHole(int64(r.Start)*layout.BlockSize, int64(r.N)*layout.BlockSize)
	if errors.Is(err, syscall.EOPNOTSUPP) {
		b.noPunch = true
	}
	return err == nil
}

// GiveBack returns the disk space of empty areas, which deleted volumes and defragmentation leave behind, to the file
// system, starting at the end of the file. It stops when the free blocks no longer exceed what the Large stream may
// keep (allocator.SpareOf) or one step of growth. It returns the number of blocks deallocated.
func (b *space) GiveBack() int64 {
	return b.giveBack(func(int64) int64 {
		c := b.alloc.Counts()
		return c.Free - max(allocator.SpareOf(allocator.Large)*(c.Used+c.Pending), b.growStep/layout.BlockSize)
	})
}

// RestoreReserve returns the disk space of free blocks to the file system, as far as it has less than the reserve. The
// raft log and the index cannot use free blocks inside the data file. Empty areas go first. The work of one call is
// bounded, so it may take several.
func (b *space) RestoreReserve() {
	space, err := b.fs.Space(b.dir)
	if err != nil || space.Free >= b.reserve || b.growing.Load() != nil {
		return
	}
	missing := (b.reserve - space.Free) / layout.BlockSize
	missing -= b.giveBack(func(given int64) int64 { return missing - given + allocator.AreaBlocks - 1 }) // rounded up to areas

	switch {
	case space.BlockSize > layout.BlockSize: // a short hole would free nothing
	case space.Free < b.reserve/2:
		b.giveFragments(missing, surplusRuns)
	default:
		b.giveFragments(missing, fragmentRuns)
	}
}

// giveFragments deallocates the free runs of partly used areas, until they amount to so many blocks or runs. They are
// pending meanwhile, so nobody can allocate and write them.
func (b *space) giveFragments(blocks int64, runsMax int) {
	for left := runsMax; blocks > 0 && left > 0; {
		runs := b.alloc.TakeFragments()
		if len(runs) == 0 {
			return
		}
		for i, r := range runs {
			if !b.punch(r) {
				b.alloc.Release(runs[i:], true)
				return
			}
			b.alloc.ReleaseHole(r)
			blocks -= int64(r.N)
		}
		left -= len(runs)
	}
}

// giveBack deallocates empty areas as long as wanted returns at least one area. All sizes are in blocks.
func (b *space) giveBack(wanted func(given int64) int64) (blocks int64) {
	b.settle.Do(b.markHoles)
	at := b.alloc.Size()
	for range surplusRuns {
		surplus := wanted(blocks)
		if surplus < allocator.AreaBlocks {
			break
		}
		r, ok := b.alloc.TakeSurplus(at, min(uint64(surplus), uint64(b.growStep)/layout.BlockSize))
		if !ok {
			break
		}
		at = r.Start
		if !b.punch(r) {
			b.alloc.Release([]extent.Run{r}, true)
			break
		}
		b.alloc.ReleaseHole(r)
		blocks += int64(r.N)
	}
	return blocks
}

// Retire moves n blocks from in use to pending.
func (b *space) Retire(n uint64) { b.alloc.Retire(n) }

// ReserveRun marks a run as in use, after Open. It returns false if one of its blocks is already in use or outside the
// file.
func (b *space) ReserveRun(r extent.Run) bool { return b.alloc.Reserve(r.Start, r.N) }

// ReserveAll marks a set of free blocks as in use, after Open.
func (b *space) ReserveAll(used allocator.Bitmap) { b.alloc.ReserveAll(used) }

// markHoles runs after the last ReserveRun and Hold. If the file is sparse, it treats all long free runs as holes,
// because it is unknown which of them have disk space. That leaves only short runs, so large writes are fragmented
// until the holes are filled. The runs are then deallocated: any disk space that they kept would count as free neither
// here nor in the file system. If the file has further holes, giveFragments has made them. They would count as free in
// both places, so it asks the file system where they are.
func (b *space) markHoles() {
	b.alloc.Settle()
	sparse, err := b.sparseBlocks()
	if err == nil && sparse <= 0 {
		return
	}

	b.alloc.MarkHoles(punchMin)
	long := b.alloc.Counts().Holes
	if err == nil && sparse == long {
		return // all of them are holes already
	}
	for _, r := range b.alloc.Holes() {
		if !b.punch(r) {
			break
		}
	}

	sparse, err = b.sparseBlocks()
	if err == nil && sparse <= long {
		return
	}
	b.alloc.MarkShortHoles(func(found func(from, end extent.Addr)) {
		// A hole that is not found gets its disk space when it is written, or is deallocated again.
		_ = vfs.ListHoles(b.f, func(off, length int64) {
			found(extent.Addr((off+layout.BlockSize-1)/layout.BlockSize), extent.Addr((off+length)/layout.BlockSize))
		})
	})
}

// sparseBlocks returns the number of the file's blocks that have no disk space, less the file system's own blocks for it.
func (b *space) sparseBlocks() (int64, error) {
	info, err := b.fs.Stat(path.Join(b.dir, BlocksName))
	return (info.Size - info.Allocated) / layout.BlockSize, err
}

// Usage returns the blocks in use and pending, and how much can still be allocated, the reserve included, in bytes.
func (b *space) Usage() (n allocator.Counts, room int64) {
	b.settle.Do(b.markHoles)
	before := b.growing.Load()
	n = b.alloc.Counts()
	room = n.Free * layout.BlockSize
	space, err := b.fs.Space(b.dir)
	switch {
	case err == nil && before != nil:
		room += *before
	case err == nil:
		room += space.Free
	}
	if c := b.capacity.Load(); c > 0 {
		left := max(c-n.Used-n.Pending, 0) * layout.BlockSize
		if err != nil || left < room {
			room = left
		}
	}
	return n, room
}

// Counts returns the number of blocks in each state.
func (b *space) Counts() allocator.Counts { return b.alloc.Counts() }

// The store can hold only as much as one file, even on a larger disk: on ext4 with 4 KiB blocks a file ends at 16 TiB.
// Linux rejects any operation beyond that with EFBIG, even punching a hole, which lets ProbeMaxSize find the limit
// without changing the file. A limit that does not apply to holes, such as the process's RLIMIT_FSIZE, is discovered
// when the file grows.

// ProbeMaxSize lowers the capacity to the maximum file size of the file system. Call it after Open and before the first
// Allocate.
func (b *space) ProbeMaxSize() {
	refused := func(at int64) bool {
		return errors.Is(b.f.PunchHole(at*layout.BlockSize, layout.BlockSize), syscall.EFBIG)
	}
	const most = math.MaxInt64/layout.BlockSize - 1
	if !refused(most) {
		return
	}
	size := int64(b.alloc.Size())
	b.bound(size + int64(sort.Search(int(most-size), func(i int) bool { return refused(size + int64(i)) })))
}

// bound lowers the capacity, which includes the reserve, to n blocks.
func (b *space) bound(n int64) {
	if c := b.capacity.Load(); c > 0 && c <= n {
		return
	}
	b.capacity.Store(n)
	b.alloc.SetLimit(uint64(max(n-b.reserve/layout.BlockSize, 0)))
}

// Log assigns newly allocated blocks to a raft log entry, until Unlog.
func (b *space) Log(runs []extent.Run) { b.alloc.Log(runs) }

// Hold assigns blocks to a raft log entry, after Open and before the first Allocate or Usage. It returns false if one
// of them is outside the file or belongs to another entry.
func (b *space) Hold(runs []extent.Run) bool { return b.alloc.Hold(runs) }

// Adopt makes the index a second owner of blocks that only the log holds. It returns false if one of them is not such a
// block.
func (b *space) Adopt(runs []extent.Run) bool { return b.alloc.Adopt(runs) }

// Disown undoes Adopt.
func (b *space) Disown(runs []extent.Run) { b.alloc.Disown(runs) }

// Unlog releases the log's hold on blocks.
func (b *space) Unlog(runs []extent.Run) {
	b.alloc.Unlog(runs)
	b.turnover.Add(int64(extent.CountBlocks(runs)))
}

// Logged returns the mask of a leaf's blocks that raft log entries hold.
func (b *space) Logged(l *extent.Leaf) uint64 { return b.alloc.Logged(l) }
