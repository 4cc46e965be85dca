package cluster

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits of defragmentation.
const (
	// gatherEvery is the longest pause between two attempts.
	gatherEvery = 300 * time.Millisecond
	// exchangeMax is the longest time between the copy of blocks and their exchange.
	exchangeMax = 200 * time.Millisecond
)

// Defragment makes random chunkservers defragment their disks until the faults end.
func (cl *Cluster) Defragment() { cl.Background(gatherEvery, taskGather, (*Process).gather) }

// Background repeatedly makes a random chunkserver run f for a random copyset, until the faults end.
func (cl *Cluster) Background(every time.Duration, name string, f func(p *Process, g *multiraft.Group, s *Copyset) error) {
	for {
		cl.Sleep(cl.Within(every))
		if cl.Quiet {
			return
		}
		p := cl.Some().Process
		s := cl.Sets[cl.Dice.IntN(len(cl.Sets))]
		if p != nil && p.Host != nil {
			if g := p.Host.Group(s.ID); g != nil { // it may be gone when the task begins
				cl.Spawn(p, name, func() { p.Check(name, s, f(p, g, s)) })
			}
		}
	}
}

// Check reports an error of background work as a violation, unless the peer has stopped or was removed, or disks are
// faulty.
func (p *Process) Check(what string, s *Copyset, err error) {
	cl := p.Node.Cluster
	if err == nil || p.dead || cl.Plan.Damages() {
		return
	}
	if errors.Is(err, multiraft.ErrStopped) || errors.Is(err, blockstore.ErrRemoved) || errors.Is(err, blockstore.ErrNotFound) {
		return
	}
	cl.Find("chunkserver %d: copyset %d: %s: %w", p.Node.ID, s.ID, what, err)
}

// gather defragments the chunk of the clients.
func (p *Process) gather(g *multiraft.Group, s *Copyset) error {
	_, err := p.gatherChunk(g, s.Chunk)
	return err
}

// gatherChunk defragments a chunk as package defrag does: in each step it copies blocks, and the owner of the copyset
// exchanges them. Unlike that package, it also uses the last free blocks. It returns the number of blocks moved.
func (p *Process) gatherChunk(g *multiraft.Group, ch layout.ChunkID) (moved int, err error) {
	cs, err := p.Store.Copyset(g.ID())
	if err != nil {
		return 0, err
	}
	for first := uint32(0); ; {
		step, err := cs.Defragment(ch, first)
		if step.Copies != nil {
			p.count(step)
			var n int
			n, err = p.exchange(g, step.Copies)
			moved += n
		}
		if err != nil || step.Next == 0 {
			return moved, err
		}
		first = step.Next
	}
}

// count counts the copies of a step.
func (p *Process) count(step blockstore.DefragStep) {
	cl := p.Node.Cluster
	cl.Stats.Returned += step.Planned.Returned
	cl.Stats.Rewritten += step.Planned.Rewritten
	cl.Stats.Evacuated += step.Planned.Evacuated
	if !cl.Plan.Ballast {
		return
	}
	if u := p.Store.Usage(); (u.Used-step.Copies.Bytes())*100 >= (u.Capacity-u.Reserve)*fullPercent {
		cl.Stats.ReturnedFull += step.Planned.Returned
		cl.Stats.RewrittenFull += step.Planned.Rewritten
	}
}

// exchange has the owner of a copyset exchange copied blocks, after a pause.
func (p *Process) exchange(g *multiraft.Group, x *blockstore.Gathered) (moved int, err error) {
	cl := p.Node.Cluster
	defer x.Drop()
	cl.Sleep(cl.Within(exchangeMax))
	err = g.Own(cl.Ctx, func(cs *blockstore.Copyset) (err error) {
		moved, err = cs.Exchange(x)
		cl.Stats.Gathered += moved
		return err
	})
	p.Store.GiveBack()
	return moved, err
}
