package session

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
	"github.com/ashlar-storage/ashlar/gateway/internal/throttle"
)

// waitTicks is the number of ticks after its arrival at which a task stops waiting for a limit.
const waitTicks = uint32(throttle.WaitMax / (time.Second / 4))

// The window of a session whose only logical unit has a limit.
const (
	// windowWork is the work that the window holds, unless that is less than WindowMin commands.
	windowWork = time.Second
	// windowWorkMax is the most that it holds of the volume's whole limit, unless that is less than windowLeast commands.
	// Otherwise very large commands, such as WRITE SAME and copies, would reach throttle.WaitMax and evade the limit.
	windowWorkMax = 10 * time.Second
	windowLeast   = 2
)

// passage is the state of a task at the gate.
type passage uint8

const (
	passed     passage = iota // or no limit applies
	approaches                // a limit applies, and the cost has not been submitted
	throttled                 // waits in gate.waiting
)

// gate holds back the tasks of volumes that are at their limit. A task reaches it when its task set lets it run, and
// before it takes shared memory or is sent an R2T.
//
// Invariants:
//
//  1. No task is held for longer than waitTicks after its arrival.
//  2. A throttled task has no goroutine, and no memory but its slot. The exception is a parameter list that is longer
//     than the slot and determines the cost.
//  3. A mutation that was throttled passes a liveness check afterwards.
type gate struct {
	s       *Session
	waiting []*Task // in the order in which they were throttled
	held    int     // tasks that have not passed
}

// arrive is called when the turn of t has come. It reports whether a limit applies.
func (g *gate) arrive(t *Task) bool {
	if !g.s.cfg.Nexus.Limited(&t.cmd) {
		return false
	}
	t.passage, t.arrived = approaches, g.s.ticks.Load()
	g.held++
	return true
}

// holds reports whether t has to wait. If so, the gate continues it later.
func (g *gate) holds(t *Task) bool {
	if t.passage == approaches {
		g.submit(t)
	}
	return t.passage == throttled
}

// submit submits the cost of t, if it is known.
func (g *gate) submit(t *Task) {
	hasData := t.stage == stageReady
	if hasData {
		t.prepare()
	}
	t.request.Wake = g.s.cfg.Wake
	switch t.throttling = g.s.cfg.Nexus.Cost(&t.cmd, hasData, &t.request); {
	case t.throttling == scsi.NeedsData:
	case t.throttling == scsi.Counts:
		t.request.Count()
		g.pass(t)
	case t.request.Submit(t.attr == pdu.AttrHeadOfQueue) || g.expire(t):
		g.pass(t)
	default:
		t.passage = throttled
		g.waiting = append(g.waiting, t)
		g.s.memory.yield(t)
	}
}

// expire ends the wait of t if it is overdue, and reports whether it did. A copy is not bounded by the host's own
// transfers, so it is declined if the volumes could not repay it.
func (g *gate) expire(t *Task) bool {
	switch {
	case g.s.ticks.Load()-t.arrived < waitTicks:
		return false
	case t.throttling == scsi.Copies && !t.request.Affordable():
		t.cmd.Decline()
	default:
		t.request.Force()
	}
	return true
}

// pass lets t through, or forgets a task that has ended.
func (g *gate) pass(t *Task) {
	if t.passage == passed {
		return
	}
	if t.passage == throttled {
		i := slices.Index(g.waiting, t)
		g.waiting = slices.Delete(g.waiting, i, i+1)
	}
	t.passage = passed
	t.request.Reset()
	g.held--
}

// release continues the throttled tasks for which done returns true.
func (g *gate) release(done func(*Task) bool) {
	for i := 0; i < len(g.waiting); {
		t := g.waiting[i]
		if !done(t) {
			i++
			continue
		}
		g.pass(t)
		if t.stage == stageData { // the data that it solicits will be its liveness check
			t.advance()
			continue
		}
		if t.class.Writes {
			t.wanted.Store(g.s.ticks.Load() - lateTicks)
		}
		t.ready()
	}
}

// poll continues the tasks that have been granted or are overdue, and adapts the window.
func (g *gate) poll() {
	g.release(func(t *Task) bool { return t.request.Granted() || g.expire(t) })
	g.fit()
}

// fit adapts the window to the limits. If the session has one logical unit, the window shrinks, so that commands wait in
// the host, where no timer runs. If it has several, the window grows by the held tasks, which would otherwise keep the
// commands of the other logical units out.
func (g *gate) fit() {
	s := g.s
	if s.discovery || s.ended {
		return
	}
	most, extra := 0, g.held
	if f := s.cfg.Nexus.OwnFlow(); f != nil {
		now, best := f.Pace()
		least := max(min(WindowMin, windowWorkMax/max(best, 1)), windowLeast)
		most, extra = int(max(windowWork/max(now, 1), least)), 0
	}
	if s.window.adapt(most, extra, &s.memory) {
		s.announce()
	}
}
