package cluster

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// fillVolume is the first volume of a Filler, and fillWriters the number of its writers in each copyset.
	fillVolume  = layout.VolumeID(900)
	fillWriters = 2
	// fillSectors is the part of a chunk that each writer overwrites: two large writes.
	fillSectors = 2 * 16 * BlockSectors
	// fillMax is the longest time for which the disks stay full.
	fillMax = 4 * time.Second
)

// WithUneven makes the plan that of three small disks, which a Filler fills. The last is the smallest.
func (p *Plan) WithUneven(seed uint64) {
	r := random(seed, planStream, 1)
	p.Cure()
	p.Copysets = 2 + r.IntN(2)
	p.Nodes = 3
	p.Moves = false
	p.Versions = false
	p.Tight = true
	p.Sizes = []int64{6<<20 + r.Int64N(2<<20), 5<<20 + r.Int64N(3<<20), 7<<19 + r.Int64N(1<<20)}
}

// Size returns the size of the chunkserver's disk, in bytes.
func (n *Node) Size() int64 {
	if sizes := n.Cluster.Plan.Sizes; int(n.ID) <= len(sizes) {
		return sizes[n.ID-1] + inflightBytes
	}
	return 1 << 40
}

// reserve returns the reserve of the chunkserver's store, in bytes. As in production, that of a disk which stays full
// holds a copyset's entries in flight: the log takes their payloads if the data file cannot.
func (n *Node) reserve() int64 {
	if int(n.ID) <= len(n.Cluster.Plan.Sizes) {
		return reserve + inflightBytes
	}
	return reserve
}

// Filler fills the disks by overwriting a volume between snapshots. Once a write is rejected, it deletes the snapshots
// or the volume, and starts again. It stops when the faults end, after a last deletion.
type Filler struct {
	cl      *Cluster
	cutter  *Cutter
	writers []*Client
	volume  layout.VolumeID
	// Rounds counts how often the disks became full after successful writes.
	Rounds int
	done   bool
	// replacing counts the replacements in progress.
	replacing int
}

// StartFiller starts a Filler, with the sweep and the replacement of replicas that are out of space.
func StartFiller(cl *Cluster) *Filler {
	f := &Filler{cl: cl, cutter: &Cutter{cl: cl, client: newClient(cl, int(fillVolume))}, volume: fillVolume}
	for i := range fillWriters * len(cl.Sets) {
		f.writers = append(f.writers, newClient(cl, int(fillVolume)+1+i))
	}
	cl.Spawn(nil, "filler", f.run)
	cl.Spawn(nil, "sweeper", f.sweep)
	for _, s := range cl.Sets {
		cl.Spawn(nil, "tend", func() { f.tend(s) })
	}
	return f
}

// Done reports whether the Filler has stopped, and all replicas are members without an error.
func (f *Filler) Done() bool {
	return f.done && f.replacing == 0 && !slices.ContainsFunc(f.cl.Sets, func(s *Copyset) bool { return len(f.troubled(s)) > 0 })
}

func (f *Filler) run() {
	cl := f.cl
	for !cl.Quiet {
		first := f.cutter.last + 1
		passes := 0
		for ; !cl.Quiet && f.overwrite(); passes++ {
			f.cutter.last++
			f.step(copyset.OpHold, f.cutter.last)
			f.step(copyset.OpKeep, f.cutter.last)
		}
		if passes > 0 && !cl.Quiet {
			f.Rounds++
			cl.Say("the disks are full after %d snapshots", passes)
		}
		cl.Sleep(cl.Within(fillMax))
		if cl.Dice.IntN(3) == 0 {
			f.send(copyset.Command{Op: copyset.OpDeleteVolume, Chunk: layout.ChunkID{Volume: f.volume}})
			f.volume++
			continue
		}
		for n := first; n <= f.cutter.last; n++ {
			f.step(copyset.OpDrop, n)
		}
	}
	f.done = true
}

// step sends a step of a snapshot to all copysets.
func (f *Filler) step(op copyset.Op, n uint64) {
	f.send(copyset.Command{Op: op, Seq: layout.Seq(n), Payload: cut.Volumes([]layout.VolumeID{f.volume})})
}

func (f *Filler) send(cmd copyset.Command) {
	for _, s := range f.cl.Sets {
		f.cutter.Send(s, cmd, false)
	}
}

// overwrite has all writers overwrite their parts concurrently. It returns false if a write was rejected.
func (f *Filler) overwrite() bool {
	ok := true
	left := len(f.writers)
	for i, c := range f.writers {
		f.cl.Spawn(nil, "fill", func() {
			for at := 0; at < fillSectors && ok; {
				n := min([]int{3, 4 * BlockSectors, 16 * BlockSectors, 16 * BlockSectors}[c.rng.IntN(4)], fillSectors-at)
				if !f.write(c, f.cl.Sets[i/fillWriters], &Operation{Kind: copyset.OpWrite, First: i%fillWriters*fillSectors + at, N: n}) {
					ok = false
				}
				at += (n + BlockSectors - 1) / BlockSectors * BlockSectors
			}
			left--
		})
	}
	f.cl.Park(func() bool { return left == 0 }, 0)
	return ok
}

// write retries a write until it is applied or rejected for lack of space, or the faults end.
func (f *Filler) write(c *Client, s *Copyset, o *Operation) bool {
	c.seq++
	f.cl.values++
	o.Value = f.cl.values
	cmd := c.command(s, o)
	for cmd.Chunk.Volume = f.volume; !f.cl.Quiet; {
		switch r, answered := c.propose(s, c.where(s), &cmd); {
		case answered && r.Status == multiraft.Done:
			return true
		case answered && r.Status == multiraft.NoSpace:
			f.cl.Stats.Refusals++
			return false
		case answered && r.Status == multiraft.Busy:
		default:
			c.leader[s] = 0
		}
		f.cl.Sleep(f.cl.Within(f.cl.Plan.ThinkMax))
	}
	return false
}

// sweep frees the blocks of deleted snapshots on all chunkservers.
func (f *Filler) sweep() {
	for {
		f.cl.Sleep(f.cl.Within(sweepEvery))
		for _, n := range f.cl.Nodes {
			for _, s := range f.cl.Sets {
				if p, g := n.Process, n.group(s); g != nil && !p.Stopped() {
					f.cl.Spawn(p, "sweep", func() { p.Check("sweep", s, g.Own(f.cl.Ctx, sweepAll)) })
				}
			}
		}
	}
}

func sweepAll(cs *blockstore.Copyset) error {
	for _, v := range cs.History().Unswept() {
		if err := cs.History().Sweep(v, blockstore.SweepLeaves); err != nil {
			return err
		}
	}
	return nil
}

// group returns the chunkserver's peer of a copyset, or nil.
func (n *Node) group(s *Copyset) *multiraft.Group {
	if n.Process == nil || n.Process.Host == nil {
		return nil
	}
	return n.Process.Host.Group(s.ID)
}

// troubled returns the reports of the peers that have an error, and an empty one for each peer that is down or
// suspended.
func (f *Filler) troubled(s *Copyset) (all []multiraft.Report) {
	for _, id := range s.Where() {
		n := f.cl.Nodes[id-1]
		if g := n.group(s); g == nil || n.Process.Stopped() {
			all = append(all, multiraft.Report{})
		} else if r := g.Report(); r.Err != nil {
			all = append(all, r)
		}
	}
	return all
}

// tend replaces a peer that has been out of space for a while, if the others are healthy and current.
func (f *Filler) tend(s *Copyset) {
	for since := f.cl.Now; ; f.cl.Sleep(moveStep) {
		switch bad := f.troubled(s); {
		case len(bad) != 1 || !bad[0].OutOfSpace || !f.othersCurrent(s, bad[0].Peer):
			since = f.cl.Now
		case f.cl.Now-since > outMin:
			f.replacing++
			f.replace(s, bad[0].Peer)
			f.replacing--
			since = f.cl.Now
		}
	}
}

// othersCurrent reports whether a leader knows that all peers but one have nearly all committed entries.
func (f *Filler) othersCurrent(s *Copyset, but layout.PeerID) bool {
	const lagMax = 8
	for _, id := range s.Where() {
		g := f.cl.Nodes[id-1].group(s)
		if g == nil || !g.Leading() {
			continue
		}
		r := g.Report()
		for p, match := range r.Match {
			if p != but && match+lagMax < r.Commit {
				return false
			}
		}
		return true
	}
	return false
}

// replace replaces a peer that is out of space.
func (f *Filler) replace(s *Copyset, old layout.PeerID) {
	f.cl.Say("copyset %d: peer %d on %d is out of space", s.ID, old, s.At(old))
	f.cl.Meta.replaceInPlace(s, old)
	f.cl.Stats.Replaced++
}
