package cluster

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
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

// gather does a step of the compaction (package defrag): it copies blocks, and the owner of the copyset exchanges
// them.
func (p *Process) gather(g *multiraft.Group, s *Copyset) error {
	cl := p.Node.Cluster
	cs, err := p.Store.Copyset(s.ID)
	if err != nil {
		return err
	}
	step, err := cs.Defragment(s.Chunk, 0)
	x := step.Copies
	if x == nil {
		return err
	}
	defer x.Drop()
	cl.Sleep(cl.Within(exchangeMax))
	err = g.Own(cl.Ctx, func(cs *blockstore.Copyset) error {
		n, err := cs.Exchange(x)
		cl.Stats.Gathered += n
		return err
	})
	p.Store.GiveBack()
	return err
}
