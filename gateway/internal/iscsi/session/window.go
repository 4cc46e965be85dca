package session

import (
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// window is the command window of a session (RFC 7143 section 4.2.2.1). It orders the requests of all connections by
// CmdSN and determines how many commands the initiator may send.
//
// Invariants:
//
//  1. exp and max never decrease.
//  2. The session's memory has a slot for each promised command.
//  3. Held requests have a CmdSN in exp+1..max.
type window struct {
	exp    pdu.CmdSN // the next command
	max    pdu.CmdSN // the last one that may be sent
	size   int       // commands that may be outstanding
	limit  int       // the configured size
	room   int       // the bound that a volume's limit puts on the commands that may still be sent
	extra  int       // commands beyond size, in place of throttled ones
	frozen bool      // max does not advance
	active int       // non-immediate commands that were accepted and not yet recycled
	peak   int       // maximum of active since the last tick
	held   map[pdu.CmdSN]held
	// deferred are task management functions that wait for earlier commands.
	deferred []held
}

// held is a request that waits for earlier requests.
type held struct {
	conn  *Conn
	head  pdu.Header
	place Place // data of a request other than a SCSI command
	task  *Task // a SCSI command; nil if it was aborted while it waited
	skip  bool  // counts as received and does nothing
}

// start opens the window as far as a login has promised. advance opens the rest.
func (w *window) start(exp pdu.CmdSN, size, limit int) {
	w.exp = exp
	w.size = size
	w.limit = limit
	w.room = math.MaxInt
	w.max = exp.Add(WindowMin) - 1
	w.held = make(map[pdu.CmdSN]held)
}

// advance raises MaxCmdSN as far as the window allows. It never lowers it.
func (w *window) advance() {
	if w.frozen {
		return
	}
	free := max(w.allowed()-w.active, 0)
	if to := w.exp.Add(uint32(free)) - 1; w.max.Less(to) {
		w.max = to
	}
}

// allowed returns the number of commands that may be outstanding now.
func (w *window) allowed() int { return w.active + min(w.size+w.extra-w.active, w.room) }

// adapt sets room and extra, and reports whether MaxCmdSN has advanced. extra is bounded by twice the configured
// size, which exceeds the default queue depth of one logical unit in common hosts, and by the memory for its slots.
func (w *window) adapt(room, extra int, m *memory) (advanced bool) {
	before := w.max
	extra = min(extra, 2*w.limit, WindowMax-w.limit)
	if !m.grow(w.size + extra) {
		extra = m.slots - w.size
	}
	w.room = room
	w.extra = extra
	w.advance()
	return w.max != before
}

// promised returns the number of commands that are active or that the initiator may still send.
func (w *window) promised() int { return w.active + int(w.max.Sub(w.exp)) + 1 }

// admits reports whether the request with CmdSN sn should be performed or held. Duplicates and requests outside the
// window are dropped.
func (w *window) admits(sn pdu.CmdSN) bool {
	if !sn.InWindow(w.exp, w.max) {
		return false
	}
	_, dup := w.held[sn]
	return !dup
}

// next advances past the current request.
func (w *window) next() { w.exp = w.exp.Next() }

// pop returns the held request that is next in order, if any.
func (w *window) pop() (held, bool) {
	if len(w.held) == 0 {
		return held{}, false
	}
	h, ok := w.held[w.exp]
	if ok {
		delete(w.held, w.exp)
		w.next()
	}
	return h, ok
}

// due reports whether all commands before the oldest deferred function have arrived.
func (w *window) due() bool {
	return len(w.deferred) > 0 && !w.exp.Less(w.deferred[0].head.CmdSN())
}

// popDeferred returns the oldest deferred function, which is due.
func (w *window) popDeferred() held {
	r := w.deferred[0]
	w.deferred = append(w.deferred[:0], w.deferred[1:]...)
	return r
}

// plug counts all commands before sn as received, so that they are ignored when they arrive. sn is in the window or
// just past it.
func (w *window) plug(sn pdu.CmdSN) {
	for at := w.exp; at.Less(sn); at = at.Next() {
		if _, ok := w.held[at]; !ok {
			w.held[at] = held{skip: true}
		}
	}
}

// skips reports whether the next command counts as received.
func (w *window) skips() bool { return w.held[w.exp].skip }

// forget drops the waiting requests of c.
func (w *window) forget(c *Conn) {
	for sn, h := range w.held {
		if h.conn == c {
			h.place.Release()
			delete(w.held, sn)
		}
	}
	w.deferred = slices.DeleteFunc(w.deferred, func(r held) bool { return r.conn == c })
}

// clear drops the held requests. The caller ends their tasks.
func (w *window) clear() {
	for sn, h := range w.held {
		h.place.Release()
		delete(w.held, sn)
	}
}

// enter counts a command that was accepted, and reports whether the window became larger.
func (w *window) enter(m *memory) (wider bool) {
	w.active++
	w.peak = max(w.peak, w.active)
	return w.active >= w.size+w.extra && w.widen(m)
}

// leave counts a command that has ended.
func (w *window) leave() {
	w.active--
	w.advance()
}

// widen doubles the window, which is full, as far as the configuration and the memory allow.
func (w *window) widen(m *memory) bool {
	to := min(2*w.size, w.limit)
	if to <= w.size || !m.grow(to+w.extra) {
		return false
	}
	w.size = to
	w.advance()
	return true
}

// narrow is called on each tick. While memory is short, it halves a window of which the initiator uses less than a
// quarter. It releases slots once the initiator can no longer use them, which takes a few commands because MaxCmdSN
// never decreases.
func (w *window) narrow(m *memory) {
	peak := w.peak
	w.peak = w.active
	if w.size > WindowMin && 4*peak < w.size && !m.pool.HasHeadroom(0) {
		w.size = max(w.size/2, WindowMin)
	}
	m.shrink(max(w.size+w.extra, w.promised()))
}
