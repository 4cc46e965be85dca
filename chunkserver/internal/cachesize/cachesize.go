// Package cachesize chooses the sizes of a chunkserver's caches from the size of its disk and its share of the
// machine's memory. The sizes are limits: a cache takes memory only as it fills.
package cachesize

import (
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const (
	// The maps get 1/mapsShare of the memory, and the index 1/indexShare. The garbage collector can double that, and the
	// page cache needs the rest.
	mapsShare  = 8
	indexShare = 32
	// The maps get the store's default size even if that is more, up to 1/mapsShareMax of the memory, and mapsMin in any case.
	mapsShareMax = 4
	mapsMin      = 16 << 20
	// dataPerIndexByte is the data for which the index's cache gets one byte. That is enough for the blocks that locate
	// leaves in the index's files, so that reading a leaf takes one disk read.
	dataPerIndexByte = 16 << 10
)

// Choose returns the sizes of the extent map cache and of the index's cache, for a disk's capacity and the
// chunkserver's memory. All are in bytes, and 0 means unknown.
func Choose(capacity, memory int64) (maps, index int64) {
	if memory == 0 {
		return blockstore.DefaultCacheSize, blockstore.DefaultIndexCacheSize
	}
	least := max(min(blockstore.DefaultCacheSize, memory/mapsShareMax), mapsMin)
	maps = max(min(blockstore.MapMemory(capacity), memory/mapsShare), least)
	return maps, max(min(capacity/dataPerIndexByte, memory/indexShare), blockstore.DefaultIndexCacheSize)
}

// Memory returns a chunkserver's share of the memory in bytes, or 0 if that is unknown. root is the root directory, and
// limit is the Go runtime's memory limit.
//
// A machine runs one chunkserver per disk, so its memory is divided by the number of disks. So is the limit of a cgroup
// above the process's own.
func Memory(root fs.FS, limit int64) int64 {
	own, shared := cgroupLimits(root)
	for line := range strings.Lines(read(root, "proc/meminfo")) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == "MemTotal:" {
			if kib, err := strconv.ParseInt(f[1], 10, 64); err == nil {
				return min(min(kib<<10, shared)/disks(root), own, limit)
			}
		}
	}
	limit = min(shared, own, limit)
	if limit == math.MaxInt64 {
		return 0
	}
	return limit
}

// read returns the text of a file, or "" if it cannot be read.
func read(root fs.FS, name string) string {
	b, _ := fs.ReadFile(root, name)
	return strings.TrimSpace(string(b))
}

// disks returns the number of fixed disks, at least 1. Loop and mapper devices have no "device".
func disks(root fs.FS) (n int64) {
	all, _ := fs.ReadDir(root, "sys/block")
	for _, e := range all {
		dir := "sys/block/" + e.Name()
		_, err := fs.Stat(root, dir+"/device")
		if err == nil && read(root, dir+"/size") != "0" && read(root, dir+"/removable") != "1" && read(root, dir+"/hidden") != "1" {
			n++
		}
	}
	return max(n, 1)
}

// cgroupLimits returns the memory limit of the process's cgroup, and the lowest of those above it. math.MaxInt64 means
// none.
func cgroupLimits(root fs.FS) (own, above int64) {
	own, above = math.MaxInt64, math.MaxInt64
	for line := range strings.Lines(read(root, "proc/self/cgroup")) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 || f[1] != "" && f[1] != "memory" { // the controller is empty in version 2
			continue
		}
		for dir, limit := path.Join("/", f[2]), &own; ; dir, limit = path.Dir(dir), &above {
			for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
				if n, err := strconv.ParseInt(read(root, path.Join("sys/fs/cgroup", f[1], dir, name)), 10, 64); err == nil && n > 0 {
					*limit = min(*limit, n)
				}
			}
			if dir == "/" {
				break
			}
		}
	}
	return own, above
}
