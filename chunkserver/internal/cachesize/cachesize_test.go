package cachesize

import (
	"maps"
	"math"
	"testing"
	"testing/fstest"

	"github.com/ashlar-storage/ashlar/storage/blockstore"
)

const mib, gib, tib = 1 << 20, 1 << 30, 1 << 40

func TestChoose(t *testing.T) {
	for _, c := range []struct{ capacity, memory, maps, index int64 }{
		{4 * tib, 0, 256 * mib, 32 * mib},
		{0, 16 * gib, 256 * mib, 32 * mib},
		{10 * gib, 16 * gib, 256 * mib, 32 * mib},
		{256 * gib, 16 * gib, blockstore.MapMemory(256 * gib), 32 * mib},
		{4 * tib, 16 * gib, 2 * gib, 256 * mib},
		{4 * tib, 4 * gib, 512 * mib, 128 * mib},
		{4 * tib, 1536 * mib, 256 * mib, 48 * mib},
		{4 * tib, 512 * mib, 128 * mib, 32 * mib},
		{4 * tib, 1, 16 * mib, 32 * mib},
	} {
		if maps, index := Choose(c.capacity, c.memory); maps != c.maps || index != c.index {
			t.Errorf("%+v: %d for the maps, %d for the index", c, maps, index)
		}
	}
}

func TestMemory(t *testing.T) {
	type files = map[string]string
	machine := files{
		"proc/meminfo": "MemTotal:       67108864 kB\nMemFree: 1 kB\n", "proc/self/cgroup": "0::/system.slice/a.service\n",
		"sys/block/sda/device": "", "sys/block/nvme0n1/device": "", "sys/block/loop0/size": "8",
		"sys/block/sr0/device": "", "sys/block/sr0/removable": "1\n", "sys/block/sdb/device": "", "sys/block/sdb/size": "0\n",
		"sys/block/nvme0c0n1/device": "", "sys/block/nvme0c0n1/hidden": "1\n", "sys/fs/cgroup/system.slice/memory.max": "max\n",
	}
	for name, c := range map[string]struct {
		files       files
		limit, want int64
	}{
		"two disks":  {nil, math.MaxInt64, 32 * gib},
		"GOMEMLIMIT": {nil, gib, gib},
		"service":    {files{"sys/fs/cgroup/system.slice/a.service/memory.high": "4294967296\n"}, math.MaxInt64, 4 * gib},
		"slice":      {files{"sys/fs/cgroup/system.slice/memory.max": "4294967296\n"}, math.MaxInt64, 2 * gib},
		"container":  {files{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "4294967296\n"}, math.MaxInt64, 4 * gib},
		"version 1": {files{
			"proc/self/cgroup": "3:cpu:/b\n2:memory:/a\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "4294967296\n",
		}, math.MaxInt64, 4 * gib},
		"unknown": {files{"proc/meminfo": ""}, math.MaxInt64, 0},
	} {
		all := maps.Clone(machine)
		root := fstest.MapFS{}
		maps.Copy(all, c.files)
		for file, text := range all {
			root[file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := Memory(root, c.limit); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
