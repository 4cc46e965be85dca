package cluster

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
)

// Limits for a write while all disks are slow.
const (
	// writeSyncs is the limit with a leader: the sync in progress, and the write's own. A log that begins a new
	// segment also syncs a spare.
	writeSyncs = 2
	// electionSyncs is the limit without one. Three are usual; each split vote, or election whose votes came too late,
	// takes up to four more.
	electionSyncs = 20
	// writeSlack and electionSlack are the times that do not depend on the disks.
	writeSlack    = 500 * time.Millisecond
	electionSlack = restartMax + 5*time.Second
)

// slowSyncs are the durations of a sync while all disks are slow.
var slowSyncs = []time.Duration{500 * time.Millisecond, 2 * time.Second, 5 * time.Second}

// WithSlowDisks makes all disks slow in some runs, or in each if always is set. It leaves out plans in which a copyset may
// lose a replica, because the checks crash another one.
func (p *Plan) WithSlowDisks(seed uint64, always bool) {
	r := random(seed, planStream, slowDraw)
	sync := slowSyncs[r.IntN(len(slowSyncs))]
	if always {
		p.Cure()
	}
	if (always || r.IntN(3) == 0) && !p.Damages() && !p.Copies {
		p.AllSlow = sync
		p.StaysFast = max(r.IntN(6)-2, 0)
	}
}

// slowDraw numbers the random source of WithSlowDisks, so that it changes no other choice of a seed.
const slowDraw = 3

// SlowDownDisks makes all disks slow for a while, at a random time during the faults.
func (cl *Cluster) SlowDownDisks() {
	cl.Sleep(cl.Within(5 * time.Second))
	if cl.Quiet {
		return
	}
	cl.setSlow(true)
	cl.Park(func() bool { return cl.Quiet }, cl.Now+cl.Within(6*cl.Plan.AllSlow))
	cl.setSlow(false)
}

func (cl *Cluster) setSlow(slow bool) {
	cl.Say("all disks are slow: %v", slow)
	cl.allSlow = slow
}

// slowLogSync returns the duration of a log sync while all disks are slow. It varies, so that the disks get out of step.
func (n *Node) slowLogSync() time.Duration {
	most := n.Cluster.Plan.AllSlow
	if int(n.ID) == n.Cluster.Plan.StaysFast {
		most = time.Millisecond
	}
	return most - time.Duration(n.Rand.Int64N(int64(most/4)))
}

// CheckSlowDisks checks that a recovered cluster makes progress while all its disks are slow: with its leader, after the
// leader has crashed, and after a power cut.
func (cl *Cluster) CheckSlowDisks() {
	done := false
	cl.Spawn(nil, "slow", func() {
		c := cl.Clients[0]
		s := cl.Sets[0]
		election := electionSyncs*cl.Plan.AllSlow + electionSlack
		c.writeWithin(s, election, "before the disks are slow")
		cl.setSlow(true)
		began, spares := cl.Now, cl.slowSpareSyncs
		c.writeWithin(s, election, "with a leader")
		syncs := writeSyncs + min(cl.slowSpareSyncs-spares, 1)
		if took := cl.Now - began; took > time.Duration(syncs)*cl.Plan.AllSlow+writeSlack {
			cl.Find("a write with a leader takes %v, more than %d syncs of %v", took, syncs, cl.Plan.AllSlow)
			return
		}
		cl.leaderOf(s).Crash()
		c.writeWithin(s, election, "after a crash of the leader")
		for _, n := range cl.Nodes {
			if n.Process != nil {
				n.Process.Crash()
			}
		}
		c.writeWithin(s, election, "after a power cut")
		cl.setSlow(false)
		cl.Stats.AllSlow++
		done = true
	})
	cl.Until(cl.Now+time.Hour, func() bool { return done })
}

// leaderOf returns the process that confirms that it leads a copyset, or nil. A quiesced leader counts too: it confirms
// nothing until a request wakes it.
func (cl *Cluster) leaderOf(s *Copyset) *Process {
	for _, id := range s.Where() {
		p := cl.Nodes[id-1].Process
		if p == nil || p.Host == nil || p.Host.Group(s.ID) == nil {
			continue
		}
		g := p.Host.Group(s.ID)
		if r := g.ConfirmLeader(); r.Status == multiraft.Done || r.Status == multiraft.Busy || g.Leading() && g.Quiet() {
			return p
		}
	}
	return nil
}

// writeWithin writes a sector, and reports a violation if that takes longer than limit. Like a gateway, it keeps waiting
// for a leader that confirms.
func (c *Client) writeWithin(s *Copyset, limit time.Duration, when string) {
	cl := c.cl
	c.seq++
	cl.values++
	o := &Operation{Kind: copyset.OpWrite, N: 1, Value: cl.values, Call: cl.Steps}
	began := cl.Now
	for ; cl.Now-began < limit; cl.Sleep(probeEvery) {
		leader := cl.leaderOf(s)
		if leader == nil {
			continue
		}
		cmd := c.command(s, o)
		r, answered := c.proposeIn(s, int(leader.Node.ID), &cmd, began+limit-cl.Now)
		if answered && r.Status == multiraft.Done && r.Outcome.Code == copyset.OK {
			cl.Say("a write %s takes %v with syncs of %v", when, cl.Now-began, cl.Plan.AllSlow)
			o.Out = r.Outcome
			o.Ret = cl.Steps
			s.History = append(s.History, o)
			return
		}
	}
	cl.Find("no write %s within %v, with syncs of %v", when, limit, cl.Plan.AllSlow)
	cl.Park(func() bool { return false }, 0) // the run is over
}
