package session

import (
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi"
)

// pauseMode determines which tasks may start.
type pauseMode uint8

const (
	unpaused pauseMode = iota // all
	slowed                    // those that fit in slowBytes
	paused                    // none
)

// A slowed session runs commands that transfer slowBytes in all, or a single larger one. Each counts as at least
// slowBytesMin.
const slowBytes, slowBytesMin = 1 << 20, 64 << 10

// pause holds back tasks before a handover, which can carry every task but a running one. A task reaches it after the
// gate, and before it takes shared memory, is sent an R2T or runs.
//
// A running task may be at the end of a long queue in the store. The session is therefore slowed first: that queue
// drains while the initiator still makes progress, and the rest of its commands wait here.
type pause struct {
	mode  pauseMode
	held  []*Task // in the order in which they were held
	bytes int     // the cost of the admitted tasks
}

// Slow limits the commands that may start to a few at a time, until Continue.
func (s *Session) Slow() { s.pause.mode = slowed }

// Pause keeps all commands from starting and sends no more R2Ts, until Continue. PDUs are still received.
func (s *Session) Pause() {
	s.pause.mode = paused
	s.memory.paused = true
}

// Continue ends Slow or Pause. The connections may not have been read for a while, so the initiator must reply to a new
// ping before a command passes a liveness check.
func (s *Session) Continue() {
	if s.pause.mode == paused {
		at := s.cfg.Clock.Next()
		for _, c := range s.conns {
			c.resumed.Store(uint64(at))
		}
	}
	s.pause.mode = unpaused
	s.memory.paused = false
	s.pause.release()
	s.Poll()
}

// Backlog returns the number of unfinished operations that a handover cannot carry: running commands, fences,
// responses that wait for fences, and statuses whose receipt the backend waits for. It omits the commands that started
// while the session was slowed.
func (s *Session) Backlog() int {
	s.manager.pending.poll()
	n := s.tasks.running + len(s.manager.pending.fences) + s.manager.pending.waiting()
	for _, t := range s.tasks.byTag {
		switch {
		case t.stage == stageRunning && t.admitted:
			n--
		case t.stage == stageSending && len(t.onReceipt) > 0:
			n++
		}
	}
	for _, c := range s.conns {
		n += len(c.receipts)
	}
	return n
}

// Buffered returns the bytes of large transfers that began before the session was slowed, as far as they exceed those
// of a slowed session. A handover can carry them, but copying them lengthens the pause.
func (s *Session) Buffered() int64 {
	n := int64(-slowBytes)
	for _, t := range s.tasks.byTag {
		if !t.admitted && !t.paused {
			n += t.shared + int64(t.need)
		}
	}
	return max(n, 0)
}

// Idle reports whether a handover can carry everything that the session is doing.
func (s *Session) Idle() bool { return s.tasks.running == 0 && s.Backlog() == 0 }

// Ordering reports whether responses are waiting for the acknowledgement of others; see responseFence.
func (s *Session) Ordering() bool { return len(s.fences) > 0 }

// EndOrdering lifts the response fences, as their timeout would.
func (s *Session) EndOrdering() {
	for _, f := range s.fences {
		f.done = true
	}
	s.fences.update(s.conns)
}

// holds reports whether t has to wait. If so, release continues it later.
func (p *pause) holds(t *Task) bool { return p.mode != unpaused && p.hold(t) }

func (p *pause) hold(t *Task) bool {
	switch {
	case t.paused:
		return true
	case p.mode == paused:
	case t.admitted, !t.class.Blocking:
		return false
	case t.waits: // for earlier tasks, whose share it must not take
		return false
	case t.out.r2ts() > 0 && t.shared > 0: // admitted tasks may be waiting for its memory
		return false
	case len(p.held) == 0 && p.admit(t):
		return false
	}
	t.paused = true
	p.held = append(p.held, t)
	t.s.memory.yield(t)
	return true
}

// admit reports whether t may start in a slowed session, and counts it if so.
func (p *pause) admit(t *Task) bool {
	if p.bytes > 0 && p.bytes+t.slowCost() > slowBytes {
		return false
	}
	t.admitted = true
	p.bytes += t.slowCost()
	return true
}

// slowCost returns the part of slowBytes that t takes.
func (t *Task) slowCost() int {
	if scsi.Amplifies(t.cmd.CDB) {
		return slowBytes
	}
	return int(min(max(t.edtl, slowBytesMin), slowBytes))
}

// release continues the held tasks that may start.
func (p *pause) release() {
	for len(p.held) > 0 && (p.mode == unpaused || p.mode == slowed && p.admit(p.held[0])) {
		t := p.held[0]
		p.held = slices.Delete(p.held, 0, 1)
		t.paused = false
		if t.stage == stageData {
			t.advance()
		} else {
			t.ready()
		}
	}
}

// forget removes a task that has ended.
func (p *pause) forget(t *Task) {
	if t.admitted {
		p.bytes -= t.slowCost()
	}
	if t.paused {
		p.held = slices.DeleteFunc(p.held, func(o *Task) bool { return o == t })
	}
	t.admitted, t.paused = false, false
}
