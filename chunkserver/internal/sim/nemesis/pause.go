package nemesis

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Pause says what a hypervisor pauses in a duel.
type Pause uint8

// The pauses.
const (
	// Leader: the clients' gateway runs elsewhere, and keeps sending reads to the paused leader.
	Leader Pause = iota + 1
	// LeaderAndGateway: the gateway is on the same machine, so it has seen no timeout when both resume.
	LeaderAndGateway
)

const (
	// outlastMax is the longest time by which a leader's pause exceeds duelTime.
	outlastMax = time.Second
	// resumedTime is how long the clients read after the pause. That is nearly what is left of the lease.
	resumedTime = 400 * time.Millisecond
)

// drawDuel runs PausedDuel in half of the cases in which the leader is a virtual machine, and otherwise the ordinary duel.
func (x *Nemesis) drawDuel(s *cluster.Copyset, ordinary func(*cluster.Copyset)) {
	lead, _, _, _ := x.Trio(s)
	if lead != nil && lead.Virtual() && x.Dice.IntN(2) == 0 {
		x.PausedDuel(s, []Pause{Leader, LeaderAndGateway}[x.Dice.IntN(2)])
		return
	}
	ordinary(s)
}

// PausedDuel pauses a leader's machine until another leader has acknowledged writes. When it resumes, its clock says that
// its lease is still valid.
func (x *Nemesis) PausedDuel(s *cluster.Copyset, what Pause) {
	if x.duels == duelsMax {
		return
	}
	x.Net.Heal()
	if x.Pair != nil { // only a current replica can take over
		x.Park(func() bool { return len(x.Pair.Current()) == 2 }, x.Now+secondMax)
	}
	writer := x.second(s)
	old, _, _, _ := x.Trio(s)
	if x.Quiet || writer == nil || old == nil || !old.Virtual() {
		return
	}
	var others []*cluster.Node
	for _, id := range s.Where() {
		others = append(others, x.Nodes[id-1])
	}
	others = slices.DeleteFunc(others, func(n *cluster.Node) bool { return n == old })
	if len(others) == 0 {
		return
	}

	x.duels++
	x.Say("duel: chunkserver %d leads copyset %d, and is to be paused", old.ID, s.ID)
	before, length := x.Within(soonMax), duelTime+x.Within(outlastMax)
	end := x.Now + before + length + resumedTime
	for _, reader := range x.probe(s, writer, old, others, end) {
		if what == LeaderAndGateway {
			reader.UseGatewayOn(old)
		}
	}
	x.Sleep(before) // so that reads are at every stage
	if x.Quiet {
		return
	}

	old.Pause(length)
	if x.Pair != nil {
		x.Pair.Newest().Suspected[old.ID] = end
	}
	switch x.Dice.IntN(3) {
	case 0: // the news of the election waits in its sockets
	case 1: // the others have closed their streams
		x.lonely(old, end)
	case 2: // its queries are answered before it hears of the election
		x.Net.Take = func(from, to layout.ChunkserverID, m multiraft.Message) bool {
			return (from == old.ID || to == old.ID) && !cluster.ConfirmsReads(m)
		}
		x.After(end-x.Now, func() { x.Net.Take = nil })
	}
	x.Park(func() bool { return x.Quiet }, end)
}
