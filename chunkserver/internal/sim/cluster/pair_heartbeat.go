package cluster

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/internal/control/takeover"
)

const (
	// heartbeatMax is the longest pause between two heartbeats, and heartbeatTimeout the wait for a response.
	heartbeatMax     = 200 * time.Millisecond
	heartbeatTimeout = 200 * time.Millisecond
	// One heartbeat or order in lateEvery arrives once more, up to lateMax later.
	lateEvery = 8
	lateMax   = 5 * time.Second
	// revisionStoreMax is the longest time that a chunkserver needs to store an election revision.
	revisionStoreMax = 100 * time.Millisecond
)

// heartbeat is what a chunkserver tells a metaserver. report is empty if it has no peer, or one that is being deleted.
type heartbeat struct {
	report              multiraft.Report
	revision            int64
	leaving, diskFailed bool
	// at is when it has arrived.
	at time.Duration
}

// sendHeartbeats reports to the metaservers of all etcds, once the directory is confirmed.
func (p *Process) sendHeartbeats() {
	t := p.Node.Cluster.Pair
	t.Park(func() bool { return !p.unconfirmed }, 0)
	for {
		for _, a := range slices.Clone(t.Active) {
			if o := p.heartbeat(a); o != nil {
				p.accept(*o)
			}
		}
		t.Sleep(t.Within(heartbeatMax))
	}
}

// heartbeat sends one heartbeat. It returns the response, or nil if that does not arrive in time.
func (p *Process) heartbeat(a *Active) (response *Order) {
	t, id := a.pair, p.Node.ID
	h := heartbeat{revision: p.Node.Revision, leaving: p.Leaving, diskFailed: p.Host.Err() != nil || p.Store.Err() != nil}
	if g := p.Host.Group(t.Set.ID); g != nil && !t.Set.gone[g.Peer()] {
		h.report = g.Report()
		h.report.Settled = h.report.Settled && p.changing == 0
	}

	arrives := func() bool { return slices.Contains(t.Active, a) && t.Now >= a.Unheard[id] }
	t.Net.send(int(id), Outside, true, func() {
		if !arrives() {
			return
		}
		if o := a.receive(id, h); t.Now >= a.Unanswered[id] {
			t.Net.send(Outside, int(id), true, func() { response = &o })
		}
	})
	t.repeatLate(func() {
		if arrives() {
			a.receive(id, h)
		}
	})
	t.Park(func() bool { return response != nil }, t.Clock()+heartbeatTimeout)
	return response
}

// repeatLate sometimes calls f much later, unless the faults have ended.
func (t *Pair) repeatLate(f func()) {
	if t.Dice.IntN(lateEvery) != 0 {
		return
	}
	t.After(t.Within(lateMax), func() {
		if !t.Quiet && !t.Plan.Scripted {
			f()
		}
	})
}

// accept handles a metaserver's response. The orders of package takeover may also arrive again later, which is more than
// the real connection allows.
func (p *Process) accept(o Order) {
	p.begin(o)
	if o.Action != takeover.Wait {
		p.Node.Cluster.Pair.repeatLate(func() { p.begin(o) })
	}
}

// begin starts to store the election revision of an order and to execute it, unless the chunkserver knows a later election.
func (p *Process) begin(o Order) {
	n, cl := p.Node, p.Node.Cluster
	cl.hooks.Ordering(p, &o)
	idle := o.Action == takeover.Wait && o.Change == nil
	if p.dead || o.Revision < n.Revision || o.Revision == n.Revision && idle {
		return
	}

	changes := o.Change != nil || o.Action == takeover.TakeOver || o.Action == takeover.Promote
	if changes {
		p.changing++
	}
	cl.Spawn(p, "order", func() {
		if o.Revision > n.Revision {
			cl.Sleep(cl.Within(revisionStoreMax))
			n.Revision = max(n.Revision, o.Revision)
		}
		if !idle && o.Revision == n.Revision {
			cl.hooks.Accepted(p, o)
			cl.Say("chunkserver %d: order %+v %+v: %v", n.ID, o, o.Change, p.execute(o))
		}
		if changes {
			p.changing--
		}
	})
}

// execute gives the replica an order. The metaserver repeats one that has no effect.
func (p *Process) execute(o Order) error {
	cl := p.Node.Cluster
	g := p.Host.Group(cl.Pair.Set.ID)
	switch {
	case g == nil, o.Action == takeover.TakeOver && g.Peer() != o.Peer:
		return multiraft.ErrNoGroup
	case o.Action == takeover.TakeOver:
		if g.Quiet() {
			cl.Stats.QuiescedTakeovers++
		}
		return g.TakeOver(cl.Ctx, o.Number)
	case o.Action == takeover.Transfer:
		return g.TransferLeader(cl.Ctx, o.Peer)
	case o.Action == takeover.Confirm:
		return g.Confirm(cl.Ctx, o.Version, o.Token)
	case o.Action == takeover.Promote:
		o.Change = &copyset.MemberChange{Peer: o.Peer, Kind: copyset.Promote}
	}
	return g.ChangeMembers(cl.Ctx, &copyset.Change{Replaces: o.Version, Changes: []copyset.MemberChange{*o.Change}})
}
