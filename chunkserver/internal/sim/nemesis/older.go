package nemesis

import (
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// copyEvery is the longest time between two copies of a disk.
const copyEvery = 4 * time.Second

// copied is a copy of a disk; erased is the number of peers that had been removed there.
type copied struct {
	mem    *vfstest.Mem
	index  *pebblevfs.MemFS
	erased int
}

// Copies copies a disk from time to time, as a VM snapshot does.
func (x *Disks) Copies() {
	for !x.Quiet {
		x.Sleep(x.Within(copyEvery))
		n := x.Some()
		x.disk(n).copied = &copied{n.Mem.Crash(nil), n.Index.CrashClone(pebblevfs.CrashCloneCfg{}), len(n.Erased)}
	}
}

// putBack replaces the disk of a crashed chunkserver by an older copy, once in a run. It returns true if it did.
func (x *Disks) putBack(n *cluster.Node) bool {
	c := x.disk(n).copied
	if c == nil || x.Older != nil || x.Quiet || c.erased != len(n.Erased) || x.Dice.IntN(2) == 0 {
		return false
	}
	x.Say("chunkserver %d gets an older copy of its disk", n.ID)
	x.Stats.PutBack++
	x.Older = n
	n.Mem = c.mem
	n.Index = c.index
	return true
}
