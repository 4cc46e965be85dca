package nemesis

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// The chance of a fault at an operation of an ill disk: one in so many.
const (
	often  = 12
	seldom = 120
)

// disk has the state of the faults of one disk.
type disk struct {
	// failed: the disk has had the fault that it has only once.
	failed bool
	// tail follows the log of the present process.
	tail logTail
	// full: the disk has no room. ballast are the blocks that fill it.
	full    bool
	ballast []blockstore.Blocks
	copied  *copied // a copy of the disk, or nil
	// unreadableUntil is when the reads of the data file work again.
	unreadableUntil time.Duration
}

// Disks injects the faults of all disks.
type Disks struct {
	*cluster.Cluster
	of map[layout.ChunkserverID]*disk
}

// NewDisks returns the disks of a cluster.
func NewDisks(cl *cluster.Cluster) *Disks {
	return &Disks{Cluster: cl, of: map[layout.ChunkserverID]*disk{}}
}

// disk returns the state of a chunkserver's disk.
func (x *Disks) disk(n *cluster.Node) *disk {
	if x.of[n.ID] == nil {
		x.of[n.ID] = &disk{}
	}
	return x.of[n.ID]
}

// Mount returns the file system of a starting chunkserver, which may lose or misdirect writes.
func (x *Disks) Mount(p *cluster.Process, fs vfs.FS) vfs.FS {
	d := x.disk(p.Node)
	d.tail = logTail{}
	d.ballast = nil
	if ill := x.Plan.Ill; ill != cluster.Losses && ill != cluster.Strays {
		return fs
	}
	return &LyingFS{FS: fs, Write: func(name string, off int64) int64 { return x.stray(p, name, off) }}
}

// Crashing checks whether a crash at this moment would hide damage to the log. If so, the disk leaves the simulation.
func (x *Disks) Crashing(p *cluster.Process) {
	if x.disk(p.Node).tail.Hidden() {
		p.Node.Lost = errHidden
	}
}

// Crashed modifies the disk of a crashed chunkserver. It returns true if the disk was replaced with a stale copy.
func (x *Disks) Crashed(n *cluster.Node) bool {
	x.indexes(n)
	return x.putBack(n)
}

// ill draws whether the disk has its fault at this operation, with a chance of one in every.
func (x *Disks) ill(p *cluster.Process, every int) bool {
	if x.Quiet || !p.Node.Sick() || !p.Placed || p.Node.Rand.IntN(every) > 0 {
		return false
	}
	x.Stats.Damages++
	return true
}

// readOutageLimits are the limits from which the length of a read outage is drawn. The last one outlasts the rereads of a
// raft snapshot.
var readOutageLimits = []time.Duration{2 * time.Second, 5 * time.Second, 25 * time.Second}

// readOutagePauseMax is the longest time between the beginnings of two read outages in the cluster.
const readOutagePauseMax = 8 * time.Second

// ReadOutages makes the reads of random disks fail at times, until the faults end.
func (x *Disks) ReadOutages() {
	for !x.Quiet {
		x.failReads(x.Some())
		x.Sleep(x.Within(readOutagePauseMax))
		x.restartStopped()
	}
}

// restartStopped restarts the chunkservers on which a read error has stopped a peer, as an administrator would. A leader
// stops if it cannot read an entry that it has to send and has not applied.
func (x *Disks) restartStopped() {
	stopped := func(r multiraft.Report) bool { return errors.As(r.Err, new(*raftlog.CorruptError)) }
	for _, n := range x.Nodes {
		if p := n.Process; p != nil && p.Host != nil && slices.ContainsFunc(p.Host.Reports(), stopped) {
			x.Say("chunkserver %d has a peer that a read error has stopped", n.ID)
			p.Crash()
		}
	}
}

// failReads makes all reads of a data file fail for some seconds, as after a link reset. Writes and syncs still work.
func (x *Disks) failReads(n *cluster.Node) {
	lasts := x.Within(readOutageLimits[x.Dice.IntN(len(readOutageLimits))])
	x.Say("reads on chunkserver %d fail for %v", n.ID, lasts)
	x.disk(n).unreadableUntil = x.Now + lasts
}

// Fault returns the fault to inject into a disk operation.
func (x *Disks) Fault(p *cluster.Process, op vfstest.Op) vfstest.Fault {
	d := x.disk(p.Node)
	rng := p.Node.Rand
	blocks := op.Path == cluster.BlocksFile
	outage := x.Now < d.unreadableUntil && !x.Quiet && p.Host != nil // a start that fails would only be repeated
	if outage && blocks && op.Kind == vfstest.OpReadAt {
		x.Stats.FailedReads++
		return vfstest.Fault{Err: syscall.EIO}
	}

	once := func() bool {
		if d.failed || !x.ill(p, seldom) {
			return false
		}
		d.failed = true
		return true
	}
	switch x.Plan.Ill {
	case cluster.Flips:
		if blocks && op.Kind == vfstest.OpWriteAt && x.ill(p, often) {
			return vfstest.Fault{Flip: []int64{rng.Int64N(8 * op.Length)}}
		}
	case cluster.ReadErrors:
		if blocks && op.Kind == vfstest.OpReadAt && x.ill(p, often) {
			return vfstest.Fault{Err: syscall.EIO}
		}
	case cluster.WriteErrors:
		if op.Kind == vfstest.OpWriteAt && once() {
			return vfstest.Fault{Err: syscall.EIO, Short: rng.IntN(int(op.Length) + 1)}
		}
	case cluster.SyncErrors:
		if (op.Kind == vfstest.OpSync || op.Kind == vfstest.OpDirSync) && once() {
			return vfstest.Fault{Err: syscall.EIO, After: rng.IntN(2) == 0}
		}
	case cluster.LogFlips:
		if !strings.HasPrefix(op.Path, "log/") {
			break
		}
		if op.Kind == vfstest.OpWriteAt && once() {
			d.tail.Damage()
			return vfstest.Fault{Flip: []int64{rng.Int64N(8 * op.Length)}}
		}
		d.tail.Next(op.Kind)
	}
	return vfstest.Fault{}
}

// stray returns the offset to which a write goes; negative: the write is lost.
func (x *Disks) stray(p *cluster.Process, name string, off int64) int64 {
	switch {
	case name != cluster.BlocksFile || off < 2*layout.BlockSize: // the header's write is of one moment
	case x.Plan.Ill == cluster.Losses && x.ill(p, often):
		return -1
	case x.Plan.Ill == cluster.Strays && x.ill(p, often):
		return off - layout.BlockSize
	}
	return off
}

// indexes inverts bits in the index of a chunkserver that has crashed: in the tables, or in the files that list them.
func (x *Disks) indexes(n *cluster.Node) {
	d := x.disk(n)
	if x.Plan.Ill != cluster.IndexFlips || !n.Sick() || d.failed || x.Quiet || n.Rand.IntN(4) > 0 {
		return
	}
	d.failed = true
	x.Stats.Damages++
	x.Say("chunkserver %d: %s", n.ID, flipIndex(n.Index, n.Rand))
}

// flipIndex inverts bits of the index, in its tables or in the files that list them. It returns a text for the log.
func flipIndex(index *pebblevfs.MemFS, rng *rand.Rand) string {
	kind := []string{".sst", "MANIFEST", "OPTIONS"}[rng.IntN(3)]
	at := rng.Float64()
	err := invertFiles(index, "store/index", func(name string) bool { return strings.Contains(name, kind) }, at)
	return fmt.Sprintf("bits of %s are inverted: %v", kind, err)
}
