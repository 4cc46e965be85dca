package topology

import (
	"math/rand/v2"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// onFileSystem returns disks as they report themselves on one file system. limit is their capacity-bytes, or 0.
func onFileSystem(size, limit uint64, used placement.DiskBytes) map[layout.ChunkserverID]*server {
	free := size
	for _, n := range used {
		free -= min(n, free)
	}
	out := map[layout.ChunkserverID]*server{}
	for id, n := range used {
		s := &server{up: true, used: n, capacity: n + free - free/100, space: Space{Content: n, FileSystem: 9, FileSystemFree: free}}
		if limit > 0 {
			s.capacity = min(s.capacity, limit)
		}
		out[id] = s
	}
	return out
}

// TestMoveFitsSharedFileSystem: data is refused if it makes a disk or its file system nearly full, and only then, however many disks share.
func TestMoveFitsSharedFileSystem(t *testing.T) {
	const size = 100 << 30
	refused := 0
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		disks := 1 + r.Uint64N(12)
		limit := r.Uint64N(2) * size / disks
		used, need := placement.DiskBytes{}, placement.DiskBytes{}
		for id := range layout.ChunkserverID(disks) {
			used[id+1] = r.Uint64N(size / disks * 3 / 4)
			need[id+1] = r.Uint64N(2) * r.Uint64N(size/disks) << r.Uint64N(3)
		}
		// overAfter reports whether one of them is nearly full after each disk has taken a percentage of its need.
		overAfter := func(percent uint64) (over bool) {
			after, total := placement.DiskBytes{}, uint64(0)
			for id, n := range used {
				after[id] = n + need[id]/100*percent
				total += after[id]
			}
			over = total > size/100*placement.JobShare
			for _, s := range onFileSystem(size, limit, after) {
				over = over || s.over() > 0
			}
			return over
		}
		short := worstShortage(onFileSystem(size, limit, used), need, placement.JobShare)
		if short.Disk != 0 {
			refused++
		}
		if short.Disk != 0 && !overAfter(102) || short.Disk == 0 && overAfter(98) {
			t.Fatalf("seed %d: disks with %v and a limit of %d need %v: %+v", seed, used, limit, need, short)
		}
	}
	if refused < 200 || refused > 1800 {
		t.Errorf("%d of the cases are refused", refused)
	}
}

// TestShortageOfSharedFileSystem: one disk may take all free space, but several cannot each take it.
func TestShortageOfSharedFileSystem(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		need  placement.DiskBytes
		spare uint64
		fits  bool
	}{
		"one disk":                 {need: placement.DiskBytes{1: 90 * gib}, fits: true},
		"three disks":              {need: placement.DiskBytes{1: 30 * gib, 2: 30 * gib, 3: 30 * gib}, fits: true},
		"too much together":        {need: placement.DiskBytes{1: 35 * gib, 2: 35 * gib, 3: 35 * gib}},
		"free blocks in the files": {need: placement.DiskBytes{1: 35 * gib, 2: 35 * gib, 3: 35 * gib}, spare: 5 * gib, fits: true},
	} {
		disks := onFileSystem(100*gib, 0, placement.DiskBytes{1: 0, 2: 0, 3: 0, 4: 0})
		for _, s := range disks {
			s.space.Spare = c.spare
			s.capacity += c.spare
		}
		if short := worstShortage(disks, c.need, 100); (short.Disk == 0) != c.fits {
			t.Errorf("%s: %+v", name, short)
		}
	}
}
