package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/cut"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// cutEvery is the longest pause between two cuts, and snapshotsMax ends them.
	cutEvery     = 500 * time.Millisecond
	snapshotsMax = 12
	// delayMax is the longest delay of a step for one copyset. The steps of one cut in delayEvery are delayed.
	delayMax   = 700 * time.Millisecond
	delayEvery = 2
	// One cut in deathEvery loses its metaserver, for deadMax at most.
	deathEvery = 6
	deadMax    = 4 * time.Second
	// sweepEvery is the longest pause between two steps of the sweep.
	sweepEvery = 200 * time.Millisecond
)

// Snapshot is a successful cut.
type Snapshot struct {
	Cut uint64
	// Call and Ret are the steps of the simulation in which it began and ended.
	Call, Ret uint64
	// Seen has the values of the sectors of each chunk, as far as they were read. A snapshot is dropped only when all are.
	Seen    map[layout.ChunkID][]uint32
	Dropped bool
}

// Cutter takes snapshots of Volumes as the metaserver does, using the real sequence of steps.
type Cutter struct {
	cl        *Cluster
	client    *Client
	Snapshots []*Snapshot
	// last is the number of the last cut.
	last uint64
	// Done is set once the faults have ended and no cut is in progress.
	Done bool
}

// StartCuts starts the ring, the cuts and the sweep. They end with the faults.
func (cl *Cluster) StartCuts() {
	cl.Ring, cl.Cutter = &Ring{}, &Cutter{cl: cl, client: newClient(cl, ringFirst+ringClients)}
	cl.Spawn(nil, "ring", func() { runRing(cl) })
	cl.Spawn(nil, "cutter", cl.Cutter.run)
	cl.startSweep()
}

// startSweep has random replicas sweep, until the faults end.
func (cl *Cluster) startSweep() {
	cl.Spawn(nil, "sweeper", func() { cl.Background(sweepEvery, "sweep", (*Process).Sweep) })
}

// Sweep does a small step for each volume with dropped versions.
func (p *Process) Sweep(g *multiraft.Group, _ *Copyset) error {
	return g.Own(p.Node.Cluster.Ctx, func(cs *blockstore.Copyset) (err error) {
		for _, v := range cs.History().Unswept() {
			err = errors.Join(err, cs.History().Sweep(v, 1))
		}
		return err
	})
}

func (c *Cutter) run() {
	cl := c.cl
	for cl.Sleep(cl.Within(cutEvery)); !cl.Quiet && len(c.Snapshots) < snapshotsMax; cl.Sleep(cl.Within(cutEvery)) {
		c.last++
		x := &cutting{Cutter: c, n: c.last, slow: cl.Dice.IntN(delayEvery) == 0}
		if cl.Dice.IntN(deathEvery) == 0 {
			x.dies = cut.Hold + cut.Step(cl.Dice.IntN(2))
		}
		snap := &Snapshot{Cut: x.n, Call: cl.Steps, Seen: map[layout.ChunkID][]uint32{}}
		err := cut.Take(cl.Ctx, x.send)
		cl.Say("cut %d: %v", x.n, err)
		if x.dead {
			cl.Sleep(cl.Within(deadMax))
		}
		if err != nil {
			cl.Stats.CutsFailed++
			c.drop(x.n)
			continue
		}
		c.Snapshots = append(c.Snapshots, snap)
		snap.Ret = cl.Steps
		cl.Stats.Cuts++
		cl.CompareReplicas(cl.Sets[cl.Dice.IntN(len(cl.Sets))])
		old := c.Snapshots[cl.Dice.IntN(len(c.Snapshots))]
		cl.hooks.Snapshot(old)
		if len(old.Seen) == len(Volumes)*len(cl.Sets) && !old.Dropped && cl.Dice.IntN(2) == 0 {
			old.Dropped = true
			c.drop(old.Cut)
		}
	}
	c.Done = true
}

// drop sends DROP until all copysets have answered, beside the next cuts.
func (c *Cutter) drop(n uint64) {
	c.cl.Spawn(nil, "drop", func() { c.Drop(n) })
}

// Drop sends DROP until all copysets have responded.
func (c *Cutter) Drop(n uint64) {
	for (&cutting{Cutter: c, n: n}).send(c.cl.Ctx, cut.Drop, patience) != nil {
		c.cl.Sleep(callMin)
	}
}

// Last returns the number of the last cut.
func (c *Cutter) Last() uint64 { return c.last }

// cutting is one cut.
type cutting struct {
	*Cutter
	n    uint64
	slow bool
	// dies is the step in which the metaserver dies, 0 for none. Some copysets get that step.
	dies cut.Step
	dead bool
}

var (
	errDead = errors.New("sim: the metaserver has died")
	cutOps  = map[cut.Step]copyset.Op{cut.Hold: copyset.OpHold, cut.Keep: copyset.OpKeep, cut.Drop: copyset.OpDrop}
)

// send is a cut.Sender.
func (x *cutting) send(_ context.Context, step cut.Step, most time.Duration) (err error) {
	if x.dead {
		return errDead
	}
	cl := x.cl
	cmd := copyset.Command{Op: cutOps[step], Seq: layout.Seq(x.n), Payload: cut.Volumes(Volumes)}
	if step == cut.Wake {
		cmd = copyset.Command{Op: copyset.OpRaiseAccess, Chunk: layout.ChunkID{Volume: Volume}}
	}
	x.dead = step == x.dies
	left := len(cl.Sets)
	over := false
	for _, s := range cl.Sets {
		cl.Spawn(nil, "step", func() {
			if x.dead && cl.Dice.IntN(2) == 0 {
				return
			}
			if x.slow && step != cut.Wake && cl.Dice.IntN(2) == 0 {
				cl.Sleep(cl.Within(delayMax << (step - cut.Hold)))
			}
			out, answered := x.ask(s, &cmd, &over)
			if answered && out.Code != copyset.OK && !over {
				err = fmt.Errorf("copyset %d: %v", s.ID, out.Code)
			}
			if answered {
				left--
			}
			if answered && step == cut.Hold && x.slow && !cl.Quiet && cl.Dice.IntN(3) == 0 {
				yield(cl, s)
			}
		})
	}
	cl.Park(func() bool { return left == 0 || err != nil }, cl.Clock()+most)
	over = true
	switch {
	case x.dead:
		return errDead
	case err == nil && left > 0:
		return errNoAnswer
	}
	return err
}

// ask repeats a command until it is answered, or over. It is sent once even then: so steps come late.
func (x *cutting) ask(s *Copyset, cmd *copyset.Command, over *bool) (out copyset.Outcome, answered bool) {
	for c := x.client; ; {
		r, answered := c.proposeIn(s, c.where(s), cmd, callMin)
		if answered && r.Status == multiraft.Done {
			return r.Outcome, true
		}
		c.leader[s] = 0
		if answered {
			c.leader[s] = r.Leader
			x.cl.Sleep(x.cl.Within(10 * Latency))
		}
		if *over {
			return out, false
		}
	}
}

// Send retries a command until it gets a response. If late is set, it sometimes sends a duplicate much later.
func (c *Cutter) Send(s *Copyset, cmd copyset.Command, late bool) copyset.Code {
	never, over := false, true
	x := &cutting{Cutter: c}
	out, _ := x.ask(s, &cmd, &never)
	if late && !c.cl.Quiet && c.cl.Dice.IntN(2) == 0 {
		c.cl.After(c.cl.Within(zombieMax), func() {
			if !c.cl.Quiet {
				c.cl.Spawn(nil, "late", func() { x.ask(s, &cmd, &over) })
			}
		})
	}
	return out.Code
}

// yield has the leader of a copyset hand over.
func yield(cl *Cluster, s *Copyset) {
	if lead, _, _, _ := cl.Trio(s); lead != nil {
		g := lead.Process.Host.Group(s.ID)
		cl.Spawn(lead.Process, "yield", func() { _ = g.Yield(cl.Ctx) }) // it may have no successor
	}
}

// ReadVersion reads a chunk of a version on this chunkserver, and repairs its damaged blocks. It returns the values of
// the sectors. Only a task of the process may call it.
func (p *Process) ReadVersion(s *Copyset, n uint64, ch layout.ChunkID) (values []uint32, err error) {
	g := p.Host.Group(s.ID)
	if g == nil {
		return nil, multiraft.ErrNoGroup
	}
	dst := make([]byte, Area*copyset.SectorSize)
	for range RepairsMax {
		err = g.History(func(h blockstore.History) error {
			_, err := h.Read(n, ch, 0, dst, nil)
			return err
		})
		if !p.Repair(g, err) {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	values, ok := valuesOf(dst)
	if !ok {
		p.Node.Cluster.Find("chunkserver %d returns wrong bytes: version %d of chunk %v", p.Node.ID, n, ch)
	}
	return values, nil
}
