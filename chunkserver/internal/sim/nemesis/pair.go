package nemesis

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	// metaFaultMax is the longest pause between two events at the metaservers.
	metaFaultMax = 1500 * time.Millisecond
	// suspicionMax is the longest time for which a chunkserver counts as failed without a reason.
	suspicionMax = 500 * time.Millisecond
	// stopMax is the longest time for which a chunkserver announces its stop.
	stopMax = 1500 * time.Millisecond
	// oldEtcdMax is the longest time for which a chunkserver obeys only the etcd from before a restore.
	oldEtcdMax = 8 * time.Second
	// quiesceMax is the longest wait for a copyset to quiesce.
	quiesceMax = 2 * time.Second
)

// Metaservers causes the events at the metaservers of a copyset with two replicas, until Heal is called.
func (x *Nemesis) Metaservers() {
	for !x.Quiet {
		x.backups = append(x.backups, x.Pair.Newest().Metadata)
		x.metaserverEvent(x.Pair.Active[x.Dice.IntN(len(x.Pair.Active))], x.someMember())
		x.Sleep(x.Within(metaFaultMax))
	}
}

func (x *Nemesis) someMember() *cluster.Node {
	at := x.Pair.Set.Where()
	return x.Nodes[at[x.Dice.IntN(len(at))]-1]
}

func (x *Nemesis) someBackup() cluster.Metadata { return x.backups[x.Dice.IntN(len(x.backups))] }

func (x *Nemesis) metaserverEvent(a *cluster.Active, n *cluster.Node) {
	switch kind := x.Dice.IntN(16); {
	case kind < 3:
		x.Say("metaserver %d suspects chunkserver %d", a.Revision, n.ID)
		a.Suspected[n.ID] = x.Now + x.Within(suspicionMax)
	case kind == 3:
		x.leave(n)
	case kind == 14 && !x.Plan.Reverts && x.Dice.IntN(2) == 0:
		a.Maintained[n.ID] = x.Now + x.Within(stopMax)
	case kind == 14 && !x.Plan.Reverts:
		a.Needed[n.ID] = x.Now + x.Within(cutMax)
	case kind == 4:
		a.Unheard[n.ID] = x.Now + x.Within(cutMax)
	case kind == 5:
		a.Unanswered[n.ID] = x.Now + x.Within(cutMax)
	case kind == 6:
		x.Pair.FailOver(x.Pair.Newest().Metadata)
	case kind == 7 && a.Retiring == 0:
		a.Retiring = x.Pair.Set.Peers()[x.Dice.IntN(len(x.Pair.Set.Peers()))]
		x.Say("metaserver %d moves peer %d", a.Revision, a.Retiring)
	case kind == 8:
		x.Lull = x.Now + x.Within(2*quiesceMax)
	case kind == 9 && x.Dice.IntN(2) == 0:
		x.Pair.StopOldEtcd()
	case kind == 15 && x.Plan.Restores && x.Plan.Resizes:
		x.rival()
	case (kind == 10 || kind == 11) && x.Plan.Restores:
		x.restore()
	case (kind == 12 || kind == 13) && x.Plan.Resizes:
		a.Want = []int{1, 2, 2, 3, 3}[x.Dice.IntN(5)]
		x.Say("metaserver %d wants %d replicas", a.Revision, a.Want)
	case kind == 14 && x.Plan.Reverts:
		x.Pair.FailOver(x.someBackup())
	}
}

// leave has a chunkserver announce its stop. It then stops, or continues as after maintenance.
func (x *Nemesis) leave(n *cluster.Node) {
	p := n.Process
	if p == nil {
		return
	}
	x.Say("chunkserver %d is leaving", n.ID)
	p.Leaving = true
	x.After(x.Within(stopMax), func() {
		p.Leaving = false
		if !x.Quiet && x.Dice.IntN(2) == 0 {
			p.Crash()
		}
	})
}

// restore restores older metadata. The responses of the new metaserver may not reach one chunkserver, which then still obeys
// the old one.
func (x *Nemesis) restore() {
	x.Pair.Restore(x.someBackup())
	if x.Dice.IntN(2) == 0 {
		x.Pair.Newest().Unanswered[x.someMember().ID] = x.Now + x.Within(oldEtcdMax)
	}
}

// rival restores metadata with one or three replicas while two are listed. Only the leader obeys the new metaserver. The old one
// hears nothing for a while, and so keeps its list.
func (x *Nemesis) rival() {
	lead, _, _, _ := x.Trio(x.Pair.Set)
	old, current, end := x.Pair.Newest(), x.Pair.Current(), x.Now+x.Within(oldEtcdMax)
	if lead == nil || len(current) != 2 {
		return
	}

	backup := x.someBackup()
	backup.Want = []int{1, 3, 3}[x.Dice.IntN(3)]
	if x.Dice.IntN(2) == 0 {
		backup.Record = nil
	}
	x.Pair.Restore(backup)
	for _, n := range x.Nodes {
		old.Unheard[n.ID] = end
		if n != lead && slices.Contains(current, n) {
			x.Pair.Newest().Unanswered[n.ID] = end
		}
	}
	x.Park(func() bool { return x.Quiet }, end)
}

// healMetaservers leaves one metaserver, which reaches all chunkservers and wants two replicas.
func (x *Nemesis) healMetaservers() {
	x.Pair.StopOldEtcd()
	a := x.Pair.Newest()
	a.Want = 2
	clear(a.Suspected[:])
	clear(a.Maintained[:])
	clear(a.Needed[:])
	clear(a.Unheard[:])
	clear(a.Unanswered[:])
}

// DisturbOrder is called when a chunkserver has accepted an order, and causes faults around the first of each takeover or promotion.
func (x *Nemesis) DisturbOrder(p *cluster.Process, o cluster.Order) {
	if x.Quiet || x.disturbed[o] || o.Action != takeover.TakeOver && o.Action != takeover.Promote {
		return
	}
	x.disturbed[o] = true

	switch kind := x.Dice.IntN(8); {
	case kind == 0:
		p.CrashIn = 1 + x.Dice.IntN(4)
	case kind == 1:
		x.slowDown(p.Node)
	case kind == 2 && x.Plan.Restores:
		x.restore()
		x.Sleep(x.Within(cutMax))
	case kind == 3:
		x.Sleep(x.Within(cutMax))
	case kind < 6 && o.Action == takeover.Promote:
		x.starve(p.Node, x.Pair.Set.At(o.Peer))
	}
}

// slowDown makes the log of a chunkserver slow for a while.
func (x *Nemesis) slowDown(n *cluster.Node) {
	n.Slow = slowMax
	x.unlessQuiet(x.Within(cutMax), func() { n.Slow = x.Plan.Slow })
}

// starve has a leader write around a promotion, so that it commits later entries alone. The new voter gets none of them for a while.
func (x *Nemesis) starve(lead *cluster.Node, voter layout.ChunkserverID) {
	x.Say("chunkserver %d gets no entries after its promotion", voter)
	var promotion uint64
	x.Net.Take = func(_, to layout.ChunkserverID, m multiraft.Message) bool {
		return to == voter && slices.ContainsFunc(m.Raft.GetEntries(), func(e *raftpb.Entry) bool {
			if promotion == 0 && e.GetType() == raftpb.EntryConfChangeV2 {
				promotion = e.GetIndex()
			}
			return promotion != 0 && e.GetIndex() > promotion
		})
	}
	x.After(x.Within(cutMax), func() { x.Net.Take = nil })

	x.slowDown(lead)
	x.WriteOnce(x.Pair.Set, lead)
	x.Sleep(cluster.Latency + x.Within(orderMax))
	x.unlessQuiet(x.Within(orderMax), func() { x.WriteOnce(x.Pair.Set, lead) })
}

// depose is a duel in a copyset with two replicas: the follower takes over, and the leader does not hear of it.
func (x *Nemesis) depose(s *cluster.Copyset) {
	if x.duels == duelsMax || len(x.Pair.Current()) != 2 {
		return
	}
	x.Net.Heal()
	writer := x.second(s)
	if x.Dice.IntN(2) == 0 {
		x.quiesce(s)
	}
	old, _, _, _ := x.Trio(s)
	others := slices.DeleteFunc(x.Pair.Current(), func(n *cluster.Node) bool { return n == old })
	if x.Quiet || writer == nil || old == nil || len(others) != 1 {
		return
	}

	x.duels++
	survivor, kind, end := others[0], x.Dice.IntN(3), x.Now+duelTime
	x.Say("duel %d: chunkserver %d leads copyset %d, and %d takes over", kind, old.ID, s.ID, survivor.ID)
	switch kind {
	case 0:
		x.lonely(old, end)
	case 1: // the survivor forgets when it has last heard the leader
		x.lonely(old, end)
		crash(survivor)
		x.After(time.Millisecond, survivor.Start)
	case 2: // only the beats of quiesced copysets pass
		x.Net.Take = func(_, _ layout.ChunkserverID, m multiraft.Message) bool { return m.Copyset == s.ID }
		x.After(duelTime, func() { x.Net.Take = nil })
	}
	x.Pair.Newest().Suspected[old.ID] = end
	x.probe(s, writer, old, others, end)
	x.Park(func() bool { return x.Quiet }, end)
}

// quiesce lets the clients rest until the leader of a copyset has quiesced, if that happens soon.
func (x *Nemesis) quiesce(s *cluster.Copyset) {
	x.Lull = x.Now + quiesceMax + duelTime
	x.Park(func() bool {
		lead, _, _, _ := x.Trio(s)
		return x.Quiet || lead != nil && lead.Process.Host.Group(s.ID).Quiet()
	}, x.Now+quiesceMax)
}
