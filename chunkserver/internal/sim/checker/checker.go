// Package checker checks the guarantees of a simulated cluster.
//
// At all times:
//
//   - A removed peer sends no messages, and a read never returns bytes that no client wrote. The cluster itself checks
//     both.
//   - No leader replaces a committed entry (commits.go).
//   - With two replicas, each one that a metaserver lists as current has every committed entry (current.go).
//   - Operations fail for lack of space or because of damage only in runs with such disks. Discards never fail for lack
//     of space.
//   - The digests that replicas compute at the same index are equal (digests.go). Without faulty disks, so is their data.
//     They compute one after each raft snapshot that was a difference.
//   - A replica has the blocks that a raft snapshot omits (cluster.Stream).
//   - On every replica, a version holds the volume's content at the moment when it was taken, and survives a crash once
//     it is checkpointed (versions.go). Individual replicas take and delete versions for this check.
//   - On every replica, a snapshot is the content of all its volumes at one instant during its cut (snapshots.go).
//   - A clone has its snapshot's content plus its own changes, whichever bases are deleted. After a rollback it has the
//     content of its own snapshot (cluster.Cloner).
//   - Defragmentation changes no volume, snapshot or clone, and no crash does during it (cluster.Ager).
//
// After the last fault (Check):
//
//   - All operations complete within a minute. All replicas are then byte-identical and have the same blocks allocated,
//     and no disk has any other block in use.
//   - The history of each chunk is linearizable as one register of all its sectors, including compare and write
//     (history.go). So no acknowledged operation is lost, none takes partial effect, and a command of an old epoch
//     changes nothing once the new one is known.
//   - So is the history of each fill, from the content of its source on. The duplicate of a rejected command has no effect,
//     and a lost block is never supplied (cluster.Supplier).
//   - If a copyset loses its majority, or a block loses all its good copies (loss.go), the history of the completed
//     operations is still linearizable. Only disks that destroy data excuse a lost block; read errors never do.
//   - With two replicas, both are listed again, and either one alone then serves everything.
//   - After a salvage, each sector has a value that was once written to it, and no acknowledged write is missing if the
//     survivor was current (salvage.go). All other guarantees then hold for the history that starts with this content.
package checker

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/apply"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/loop"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/linearizability"
)

// Checker checks the guarantees of a cluster.
type Checker struct {
	*cluster.Cluster
	// Cloner is nil in a run without clones.
	Cloner *cluster.Cloner
	// digests are those of each replica at each index that was compared.
	digests map[moment]map[layout.PeerID]sums
	book    *book
	// durable are the versions that were on the disk of a chunkserver when it crashed.
	durable map[layout.ChunkserverID]kept
	// committed is the last entry that a leader of each copyset has applied.
	committed map[layout.CopysetID]committed
	// newest is the last entry that any replica of a copyset with two has applied.
	newest committed
}

// New returns the checker of a cluster.
func New(cl *cluster.Cluster) *Checker {
	return &Checker{
		Cluster: cl, digests: map[moment]map[layout.PeerID]sums{}, book: newBook(cluster.AreaBlocks * layout.BlockSize),
		durable: map[layout.ChunkserverID]kept{}, committed: map[layout.CopysetID]committed{},
	}
}

// Crashing records the versions that must survive on a chunkserver's disk.
func (k *Checker) Crashing(p *cluster.Process) {
	delete(k.durable, p.Node.ID)
	if p.Store != nil && p.Taking == 0 && !k.Plan.Cuts { // an image may be in place on the disk only; a dropped version is until its sweep
		k.durable[p.Node.ID] = durableVersions(p.Store, cluster.Volume)
	}
}

// Replaced forgets the versions of a chunkserver whose disk was replaced.
func (k *Checker) Replaced(n *cluster.Node) { delete(k.durable, n.ID) }

// Opened checks the versions and the aged volume on the disk of a starting chunkserver.
func (k *Checker) Opened(p *cluster.Process) error {
	return errors.Join(k.durable[p.Node.ID].Check(p.Store, cluster.Volume), k.Ager.Opened(p))
}

// Time limits of the checks after the last fault.
const (
	// progressMax is the limit for each step of the recovery. First all operations are answered, then a last read of
	// everything is served, then all replicas have applied the same.
	progressMax = 60 * time.Second
	// restMax is the limit for the checkpoints after that.
	restMax  = 10 * time.Second
	restStep = 500 * time.Millisecond
)

// Check waits until the cluster has recovered from the faults, and checks the guarantees that hold then.
func (k *Checker) Check() {
	if k.Finding != nil {
		return
	}
	missing := k.missing()
	if missing == "" && k.Plan.AllSlow > 0 {
		k.CheckSlowDisks()
		missing = k.missing()
	}
	switch {
	case k.Finding != nil:
	case missing == "":
		k.rest()
		if k.Pair != nil {
			k.alone()
		}
	case !k.Plan.Destroys() && k.Plan.Damages() && k.spoiled():
		k.Find("a block is unreadable on all replicas, although no disk has damaged it")
	case k.mustRecover():
		k.Find("no %s within %v after the last fault", missing, progressMax)
	default: // some blocks, or most replicas, are lost: the answers given must still be right
		k.Stats.Hopeless++
		k.Until(k.Now+restMax, k.Done)
		for _, c := range k.Clients {
			c.Leave()
		}
		if k.Supplier != nil {
			k.Supplier.Leave()
		}
	}
	k.judge()
}

// missing waits until the cluster has recovered from the faults. It returns the part that has not, or "".
func (k *Checker) missing() string {
	switch {
	case k.Plan.Hopeless || !k.Until(k.Now+progressMax, k.loadDone):
		return "progress"
	case k.Plan.Hopeless: // a salvage has found that meanwhile
		return "progress"
	case !k.last(k.Clients[0]):
		return "read"
	case !k.Until(k.Now+progressMax, k.same):
		return "agreement of the replicas on what is applied"
	}
	return ""
}

func (k *Checker) loadDone() bool {
	return k.Done() && k.Meta.Moved() && k.cutsDone() && k.Scatterer.Done() && k.Ager.Done() && k.Supplier.Done()
}

func (k *Checker) cutsDone() bool {
	return !k.Plan.Cuts || k.Ring.Done && k.Cutter.Done && k.Cloner.Done()
}

// last reads everything once more, and reports whether all reads were answered.
func (k *Checker) last(c *cluster.Client) bool {
	done := false
	k.Spawn(nil, "last", func() {
		for _, s := range k.Sets {
			c.One(s, &cluster.Operation{N: cluster.Area})
		}
		done = true
	})
	return k.Until(k.Now+progressMax, func() bool { return done })
}

// same reports whether the replicas of each copyset have applied the same entries.
func (k *Checker) same() bool {
	for _, s := range k.Sets {
		ls := k.Replicas(s)
		for _, p := range ls {
			if p == nil || p.Host == nil || p.Host.Group(s.ID) == nil || ls[0] == nil || ls[0].Host == nil ||
				ls[0].Host.Group(s.ID) == nil || p.Host.Group(s.ID).Applied() != ls[0].Host.Group(s.ID).Applied() {
				return false
			}
		}
	}
	return true
}

// idle waits until all chunkservers are up, the checkpoints have all changes, and no other block is in use. account
// checks that.
func (k *Checker) idle() {
	// A former member keeps its staging until it is deleted, or its stream ends. Bad sectors delay both.
	for end := k.Now + 2*progressMax; k.Now < end && k.Finding == nil && slices.ContainsFunc(k.Nodes, stages); {
		k.Until(k.Now+restStep, loop.Never)
	}
	for end := k.Now + restMax; k.Now < end && k.Finding == nil; {
		k.Until(k.Now+restStep, loop.Never)
		if !slices.ContainsFunc(k.Nodes, func(n *cluster.Node) bool { return !rests(n) }) {
			return
		}
	}
}

// rest waits until the cluster is idle, and compares the replicas.
func (k *Checker) rest() {
	k.idle()
	if k.Plan.Versions {
		for _, n := range k.Nodes {
			k.account(n)
		}
		k.forget()
	}
	for _, s := range k.Sets {
		k.compare(s)
		k.compared(s)
	}
	if k.Plan.Aging {
		k.inReplicas("the last writes are not there", k.Ager.Compare)
	}
	if k.Plan.Cuts {
		k.snapshots()
	}
	for _, n := range k.Nodes {
		k.account(n)
	}
}

// compare reads the replicas of a copyset. Their bytes and their allocated space must be the same.
func (k *Checker) compare(s *cluster.Copyset) {
	var first []byte
	var usage map[layout.VolumeID]int64
	for _, p := range k.Replicas(s) {
		all := apply.Copy{}
		err := error(nil)
		done := false
		k.Spawn(p, "compare", func() {
			for range cluster.RepairsMax {
				g := p.Host.Group(s.ID)
				if all, err = g.ReadBlocks(k.Ctx, s.Chunk, 0, cluster.AreaBlocks*layout.BlockSize, 0); !p.Repair(g, err) {
					break
				}
			}
			done = true
		})
		k.Until(k.Now+restMax, func() bool { return done })
		if k.Finding != nil {
			return
		}
		if err != nil || !done {
			k.Find("chunkserver %d: copyset %d cannot be read: %v", p.Node.ID, s.ID, err)
			return
		}
		cs, err := p.Store.Copyset(s.ID)
		if err != nil {
			k.Find("chunkserver %d: copyset %d: %v", p.Node.ID, s.ID, err)
			return
		}
		if first == nil {
			first = all.Data
			usage = cs.Usage()
		}
		if !bytes.Equal(first, all.Data) {
			k.Find("the replicas of copyset %d differ", s.ID)
		}
		if !maps.Equal(usage, cs.Usage()) {
			k.Find("the replicas of copyset %d have %v and %v allocated", s.ID, usage, cs.Usage())
		}
	}
}

// mustRecover reports whether the faults have left enough for the cluster to recover.
func (k *Checker) mustRecover() bool {
	replicasLeft := !k.Plan.Hopeless && (k.Plan.Salvage || !k.Meta.Doomed())
	return replicasLeft && !((k.Plan.Sick > 1 || k.Pair != nil) && k.spoiled())
}

// account checks that a disk has no other space in use than the content of its copysets needs.
func (k *Checker) account(n *cluster.Node) {
	if k.Finding != nil || n.Lost != nil {
		return
	}
	if n.Process != nil && n.Process.Store != nil && n.Process.Store.Err() != nil {
		return
	}
	if n.Process == nil || n.Process.Store == nil || n.Process.Host == nil {
		k.Find("chunkserver %d is down although nothing happened to it", n.ID)
		return
	}
	if used, needed := n.Process.Store.Usage().Used, spaceOf(n.Process.Store); used != needed {
		k.Find("chunkserver %d: %d bytes are in use, what copysets hold needs %d", n.ID, used, needed)
	}
}

// judge checks the histories.
func (k *Checker) judge() {
	if k.Finding != nil {
		return
	}
	if v := k.Salvage; v != nil && v.At != 0 {
		k.salvaged(v)
	}
	for _, s := range k.chunks() {
		switch err := checkHistory(s.History); {
		case errors.Is(err, linearizability.ErrWrong):
			for _, o := range s.History {
				k.Say("%v", o)
			}
			k.Find("the history of copyset %d is not linearizable (%d operations)", s.ID, len(s.History))
		case err != nil:
			k.Stats.Unchecked++
		}
	}
}

// chunks returns the chunks that have a history.
func (k *Checker) chunks() []*cluster.Copyset {
	if k.Supplier == nil {
		return k.Sets
	}
	return slices.Concat(k.Sets, k.Supplier.Fills)
}

// spoiled reports whether a copyset has a lost block.
func (k *Checker) spoiled() bool {
	for _, s := range k.chunks() {
		var there []replica
		for _, p := range k.Replicas(s) {
			if p == nil || p.Host == nil || p.Host.Group(s.ID) == nil {
				continue
			}
			if cs, err := p.Store.Copyset(s.ID); err == nil {
				there = append(there, replica{Applied: p.Host.Group(s.ID).Applied(), Content: cs})
			}
		}
		if lost(s.Chunk, there) {
			return true
		}
	}
	return false
}

// spaceOf returns the bytes that the content of all copysets and their versions needs.
func spaceOf(s *blockstore.Store) int64 {
	sum := int64(layout.BlockSize) // the header of the data file
	for _, v := range s.Space().Volumes {
		sum += v.Content + v.Versions
	}
	return sum
}

// stages reports whether a working disk receives a raft snapshot, or has blocks of an interrupted one.
func stages(n *cluster.Node) bool {
	p := n.Process
	return p != nil && p.Host != nil && p.Store.Err() == nil && (p.Taking > 0 || p.Store.Space().Incoming > 0)
}

// rests reports whether the chunkserver is up, its last checkpoint has all changes, and no other block is in use. A
// failed disk rests, too.
func rests(n *cluster.Node) bool {
	if n.Lost != nil || n.Process == nil || n.Process.Host == nil {
		return n.Lost != nil
	}
	s := n.Process.Store
	for _, id := range s.Copysets() {
		if cs, err := s.Copyset(id); err == nil && cs.Changed() && s.Err() == nil {
			return false
		}
	}
	return s.Err() != nil || s.Usage().Used == spaceOf(s)
}
