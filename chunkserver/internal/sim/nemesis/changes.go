package nemesis

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A membership change takes a few messages and syncs, so faults at random times would hardly ever meet one.
const (
	// orderMax is the longest time between the first faults and the order.
	orderMax = 10 * time.Millisecond
	// disturbMin is the least time that the faults last. It allows for an election.
	disturbMin = 2 * time.Second
	// changeWrites is the number of writes after the order, and writesMax the time within which they begin.
	changeWrites = 4
	writesMax    = 50 * time.Millisecond
	// momentScales is the number of scales of moment.
	momentScales = 9
)

// link is one direction between two chunkservers.
type link struct{ from, to layout.ChunkserverID }

// Disturb is called before a leader gets the order for a membership change. Around that moment hosts write, syncs become
// slow, links of the leader fail in one or both directions, members crash, and reads fail. Each is drawn separately.
func (x *Nemesis) Disturb(s *cluster.Copyset, lead *cluster.Node) {
	if x.Quiet || !x.Plan.DisturbChanges || x.Dice.IntN(8) == 0 {
		return
	}
	x.Say("copyset %d: faults around a change, chunkserver %d leads", s.ID, lead.ID)
	x.Stats.Faults++
	x.endDisturbance()
	x.disturbances++
	number := x.disturbances
	x.unlessQuiet(disturbMin+x.Within(cutMax), func() {
		if x.disturbances == number {
			x.endDisturbance()
		}
	})

	for _, id := range s.Where() {
		x.disturbDisk(x.Nodes[id-1], id == lead.ID)
	}
	x.WriteOnce(s, lead)
	x.Sleep(cluster.Latency + x.Within(orderMax))

	for range changeWrites {
		x.unlessQuiet(x.Within(writesMax), func() { x.WriteOnce(s, lead) })
	}
	x.disturbLinks(s.Where(), lead.ID)
	if x.Dice.IntN(4) == 0 {
		n := x.Some()
		x.unlessQuiet(x.moment(), func() { crash(n) })
	}
}

// endDisturbance makes all links work, and all logs as fast as usual.
func (x *Nemesis) endDisturbance() {
	clear(x.appendsLeft)
	x.Net.Heal()
	for _, n := range x.Nodes {
		n.Slow = x.Plan.Slow
	}
}

// disturbDisk may make a member's log slow, and its reads fail.
func (x *Nemesis) disturbDisk(n *cluster.Node, leads bool) {
	if x.Dice.IntN(8) == 0 || leads && x.Dice.IntN(4) > 0 {
		n.Slow = slowMax
	}
	if x.Plan.ReadOutages && x.Dice.IntN(4) == 0 {
		x.disks.failReads(n)
	}
}

// disturbLinks makes most links from the leader fail one after another, so that the followers are left with different
// logs. Some links to the leader fail too.
func (x *Nemesis) disturbLinks(members []layout.ChunkserverID, lead layout.ChunkserverID) {
	appends := 1
	if x.Dice.IntN(4) == 0 {
		appends = 2 // a joint change has two entries
	}

	for _, i := range x.Dice.Perm(len(members)) {
		follower := members[i]
		if follower == lead {
			continue
		}

		if x.Dice.IntN(8) > 0 {
			x.appendsLeft[link{lead, follower}] = appends
			appends += 1 + x.Dice.IntN(2)
		}
		if x.Dice.IntN(4) == 0 {
			x.unlessQuiet(x.moment(), func() { x.cutLink(link{follower, lead}) })
		}
	}
}

// Sent cuts a link once it has carried the number of messages with entries that disturbLinks has drawn.
func (x *Nemesis) Sent(from, to layout.ChunkserverID, msgs []multiraft.Message) {
	l := link{from, to}
	for _, m := range msgs {
		if len(m.Raft.GetEntries()) == 0 || x.appendsLeft[l] == 0 {
			continue
		}
		x.appendsLeft[l]--
		if x.appendsLeft[l] == 0 {
			x.unlessQuiet(cluster.Latency+x.Within(cluster.Latency), func() { x.cutLink(l) })
		}
	}
}

func (x *Nemesis) cutLink(l link) {
	x.Say("the link from %d to %d fails", l.from, l.to)
	x.Stats.Partitions++
	x.Net.Cut[l.from][l.to] = true
}

// moment draws a delay of at most 2 ms, 4 ms, 8 ms and so on. It thus falls between two messages about as often as
// between two slow syncs.
func (x *Nemesis) moment() time.Duration {
	return x.Within(cluster.Latency << x.Dice.IntN(momentScales))
}

// unlessQuiet calls f after a delay, unless the faults have ended by then.
func (x *Nemesis) unlessQuiet(delay time.Duration, f func()) {
	x.After(delay, func() {
		if !x.Quiet {
			f()
		}
	})
}

// crash crashes a chunkserver, unless it is down.
func crash(n *cluster.Node) {
	if n.Process != nil {
		n.Process.Crash()
	}
}
