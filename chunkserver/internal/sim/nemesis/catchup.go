package nemesis

import (
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
)

const (
	// absenceMin and absenceMax bound the time for which a follower misses entries.
	absenceMin = 500 * time.Millisecond
	absenceMax = 2 * time.Second
	// breakEvery: a raft snapshot is interrupted after one part in so many. breakOften replaces it with Plan.CatchUps.
	breakEvery, breakOften = 30, 10
	// afterStreamMax is the longest time between the end of a stream and a planned crash of its receiver.
	afterStreamMax = 50 * time.Millisecond
)

// Absences repeatedly keeps entries from a follower of the first copyset, until the faults end. It then needs a raft snapshot.
func (x *Nemesis) Absences() {
	for x.Sleep(x.Within(absenceMax)); !x.Quiet; x.Sleep(absenceMin + x.Within(absenceMax)) {
		_, n, other, ok := x.Trio(x.Sets[0])
		if !ok {
			continue
		}
		if x.Dice.IntN(2) == 0 {
			n = other
		}
		x.Say("chunkserver %d is absent", n.ID)
		x.Net.Absent = int(n.ID)
		x.Sleep(absenceMin + x.Within(absenceMax-absenceMin))
		x.Net.Absent = 0
	}
}

// Interrupt sometimes ends a raft snapshot after a part: the stream is reset, either end crashes, or the leader changes.
func (x *Nemesis) Interrupt(s *cluster.Stream) {
	every := breakEvery
	if x.Plan.CatchUps {
		every = breakOften
	}
	if x.Quiet || x.Dice.IntN(every) > 0 {
		return
	}

	kind := x.Dice.IntN(8)
	x.Say("interruption %d of the raft snapshot for chunkserver %d", kind, s.To.ID)
	switch kind {
	case 0:
		x.After(0, func() { crash(s.From.Node) })
	case 1:
		x.After(0, func() { crash(s.To) })
	case 2, 3, 4: // while it saves what has arrived, or afterwards
		s.Reset()
		s.To.Process.CrashIn = 1 + x.Dice.IntN(3)
		x.After(x.Within(afterStreamMax), func() { x.restart(s.To) })
	case 5:
		s.Reset()
		if g := s.From.Host.Group(s.Message.Copyset); g != nil && !s.From.Dead() {
			x.Spawn(s.From, "yield", func() { _ = g.Yield(x.Ctx) }) // it may have no successor
		}
	default:
		s.Reset()
	}
}

// Race sometimes moves blocks of a receiver's old content after their merge. Its crash may follow soon, before the next checkpoint.
func (x *Nemesis) Race(s *cluster.Stream) {
	if x.Quiet || x.Scatterer == nil || x.Dice.IntN(2) == 0 {
		return
	}
	x.Scatterer.Relocate(s.To.Process)
	if x.Dice.IntN(4) == 0 {
		x.After(x.Within(afterStreamMax), func() { x.restart(s.To) })
	}
}

// restart crashes a chunkserver and starts it soon, unless the faults have ended.
func (x *Nemesis) restart(n *cluster.Node) {
	if !x.Quiet {
		crash(n)
		x.After(x.Within(absenceMin), n.Start)
	}
}
