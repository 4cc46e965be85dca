package checker

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
)

// access is one operation on one block by one of several initiators. A block is a register: it holds the access that
// wrote it last, and a read sees the value of that access. Two accesses may write the same value, for example when
// both take a lock.
type access struct {
	// Kind is 0 for a read, OpWrite, or OpCompareAndWrite.
	Kind       copyset.Op
	Initiator  int
	Value      uint32 // the written value
	Expect     uint32 // the value that a compare and write compares with
	Seen       uint32 // the value that a read saw
	Miscompare bool
	// Known is the moment at which the store could know that the initiator has the answer to a compare and write.
	Known uint64
	// Repeats is the compare and write that was sent again as this one after its connection was lost.
	Repeats *access
	Maybe   bool // the access has no answer: it took effect before Ret, or never will
	Call    uint64
	Ret     uint64

	// missed: a repetition of the access found another value than it expected.
	missed bool
}

func (a *access) String() string {
	s := fmt.Sprintf("[%d %d] initiator %d ", a.Call, a.Ret, a.Initiator)
	switch {
	case a.Kind == 0:
		return s + fmt.Sprintf("read %d", a.Seen)
	case a.Kind != copyset.OpCompareAndWrite:
		s += fmt.Sprintf("wrote %d", a.Value)
	case a.Miscompare:
		s += fmt.Sprintf("compared with %d, in vain, to write %d", a.Expect, a.Value)
	default:
		s += fmt.Sprintf("compared with %d and wrote %d", a.Expect, a.Value)
	}
	if a.Repeats != nil {
		s += fmt.Sprintf(", as at %d", a.Repeats.Call)
	}
	if a.Maybe {
		s += ", or not"
	}
	return s
}

// alike reports whether b can stand for a: both write the same, and no repetition has missed a.
func (a *access) alike(b *access) bool {
	return a.Kind == b.Kind && a.written() == b.written() && !b.watches() && !a.missed
}

// holding is the state of a block.
type holding struct {
	value uint32
	// The rest describes the compare and write that wrote the value, if it was one. Its initiator may send the same
	// bytes again before the moment known. Then the store cannot tell a new command from a repetition of the
	// unanswered one.
	initiator int
	expect    uint32
	known     uint64
	// missed is the Call of the access, if a repetition of it miscompared. At that moment the block did not hold the
	// access any more.
	missed uint64
}

// written is the state of the block when a has taken effect.
func (a *access) written() holding {
	if a.Kind != copyset.OpCompareAndWrite {
		return holding{value: a.Value}
	}
	h := holding{value: a.Value, initiator: a.Initiator, expect: a.Expect, known: a.Known}
	if a.missed {
		h.missed = a.Call
	}
	return h
}

// step returns the state of the block after a; false when a cannot have had its outcome.
func (a *access) step(have holding) (holding, bool) {
	again := have.initiator == a.Initiator && have.value == a.Value && have.expect == a.Expect && have.known > a.Call
	switch {
	case a.Kind == 0:
		return have, a.Seen == have.value
	case a.Kind != copyset.OpCompareAndWrite:
		return a.written(), true
	case a.Miscompare:
		return have, a.Expect != have.value && !a.repeats(have.missed)
	}
	return a.written(), a.Expect == have.value || again
}

// repeats reports whether a repeats the access that was called at a moment.
func (a *access) repeats(call uint64) bool {
	for r := a.Repeats; r != nil; r = r.Repeats {
		if r.Call == call {
			return true
		}
	}
	return false
}

// pendingMax is the largest number of accesses under way at once, unanswered ones included.
const pendingMax = 256

// set is a set of places among the accesses under way.
type set [pendingMax / 64]uint64

func (s *set) has(i int) bool { return s[i/64]&(1<<(i%64)) != 0 }
func (s *set) add(i int)      { s[i/64] |= 1 << (i % 64) }
func (s *set) remove(i int)   { s[i/64] &^= 1 << (i % 64) }

// course is one possible course of events until now.
type course struct {
	have holding
	// done are the accesses under way that have taken effect.
	done set
	// wrote is the moment at which a plain write last took effect. Any other plain write that was under way then may
	// have come right before it, unseen.
	wrote uint64
}

// coursesMax bounds the courses that are followed.
const coursesMax = 2000

// blockRegister follows the accesses to one block.
type blockRegister struct {
	now     uint64
	pending [pendingMax]*access
	top     int // no place from here on is taken
	maybe   set // the accesses under way that have no answer
	courses []course
}

// judgement is the result of CheckRegister.
type judgement struct {
	// Wrong is the access that cannot have had its outcome, nil when there is none.
	Wrong *access
	// Have are the values that the block may have had instead.
	Have []uint32
	// GaveUp: too many courses are possible.
	GaveUp bool
}

// checkRegister reports whether the accesses to a block are linearizable, although initiators lose answers and send
// commands again. Package linearizability knows no repeated commands, and takes too long where many answers are missing.
// checkRegister goes through their calls and returns by
// time. An access takes effect in the courses at its return at the latest. Before it come only the accesses under way
// that it, or another one, needs for its outcome.
func checkRegister(block []*access) judgement {
	type event struct {
		at     uint64
		access *access
	}
	events := make([]event, 0, 2*len(block))
	for _, a := range block {
		events = append(events, event{a.Call, a}, event{a.Ret, a})
		for r := a.Repeats; r != nil && a.Miscompare; r = r.Repeats {
			r.missed = true
		}
	}
	slices.SortFunc(events, func(x, y event) int { return cmp.Compare(x.at, y.at) })
	r := &blockRegister{courses: []course{{}}}
	for _, e := range events {
		r.now = e.at
		if e.at == e.access.Call {
			if !r.call(e.access) {
				return judgement{GaveUp: true}
			}
			continue
		}
		before := r.courses
		r.ret(e.access)
		if len(r.courses) == 0 {
			j := judgement{Wrong: e.access}
			for _, c := range before {
				if !slices.Contains(j.Have, c.have.value) {
					j.Have = append(j.Have, c.have.value)
				}
			}
			return j
		}
		if len(r.courses) > coursesMax {
			return judgement{GaveUp: true}
		}
	}
	return judgement{}
}

// add adds a course, unless a present one leaves at least as much open.
func (r *blockRegister) add(cs []course, c course) ([]course, bool) {
	for i := range cs {
		if r.better(&cs[i], &c) {
			return cs, false
		}
	}
	return append(cs, c), true
}

// better reports whether a leaves all open that b does. An access without an answer may take effect, but need not.
func (r *blockRegister) better(a, b *course) bool {
	if a.have != b.have || a.wrote < b.wrote {
		return false
	}
	for i := range a.done {
		if a.done[i]&^b.done[i] != 0 || (b.done[i]&^a.done[i])&^r.maybe[i] != 0 {
			return false
		}
	}
	return true
}

// call adds an access to those under way.
func (r *blockRegister) call(a *access) bool {
	at := slices.Index(r.pending[:], nil)
	if at < 0 {
		return false
	}
	r.pending[at] = a
	r.top = max(r.top, at+1)
	if a.Maybe {
		r.maybe.add(at)
	}
	if a.watches() {
		for i := range r.courses {
			r.observe(&r.courses[i])
		}
	}
	return true
}

// watches reports whether an access changes nothing.
func (a *access) watches() bool { return a.Kind == 0 || a.Miscompare }

// observe has the accesses under way that change nothing take effect if they can. No later moment suits them better.
func (r *blockRegister) observe(c *course) {
	for i, a := range r.pending[:r.top] {
		if a == nil || !a.watches() || c.done.has(i) {
			continue
		}
		if _, ok := a.step(c.have); ok {
			c.done.add(i)
		}
	}
}

// ret keeps the courses in which a has taken effect, or all if a may have had no effect.
func (r *blockRegister) ret(a *access) {
	at := slices.Index(r.pending[:], a)
	before := r.courses
	r.courses = make([]course, 0, len(before)+1)
	for _, c := range before {
		switch {
		case c.done.has(at):
			r.leave(c, at)
			continue
		case a.Maybe, a.Kind == copyset.OpWrite && c.wrote > a.Call:
			r.leave(c, at)
		}
		r.reach(c, at)
	}
	r.pending[at] = nil
	r.maybe.remove(at)
}

// leave adds a course to the ones that go on, without the access at a place.
func (r *blockRegister) leave(c course, at int) {
	c.done.remove(at)
	r.courses, _ = r.add(r.courses, c)
}

// reach adds the courses in which the access at a place takes effect last, after others under way.
func (r *blockRegister) reach(from course, at int) {
	all := []course{from}
	for next := 0; next < len(all) && len(all) <= coursesMax; next++ {
		c := all[next]
		if c.done.has(at) { // it changes nothing, and could take effect
			r.leave(c, at)
			continue
		}
		for i, a := range r.pending[:r.top] {
			if a == nil || a.watches() || c.done.has(i) {
				continue
			}
			have, ok := a.step(c.have)
			if !ok || i != at && (r.twin(&c, a) || !r.helps(&c, a)) {
				continue
			}
			n := c
			n.have = have
			n.done.add(i)
			r.observe(&n)
			if a.Kind == copyset.OpWrite {
				n.wrote = r.now
			}
			if i == at {
				r.leave(n, at)
			} else {
				all, _ = r.add(all, n)
			}
		}
	}
}

// twin reports whether another unanswered access like a returns sooner. That one is as good, and a remains.
func (r *blockRegister) twin(c *course, a *access) bool {
	if !a.Maybe {
		return false
	}
	for i, b := range r.pending[:r.top] {
		if b == nil || b == a || !b.Maybe || c.done.has(i) {
			continue
		}
		sooner := b.Ret < a.Ret || (b.Ret == a.Ret && b.Call < a.Call)
		if sooner && a.alike(b) {
			return true
		}
	}
	return false
}

// helps reports whether it can matter that a takes effect before it returns. The outcome of a may depend on the present
// value, or another access may need the value that a writes.
func (r *blockRegister) helps(c *course, a *access) bool {
	if a.Kind == copyset.OpCompareAndWrite && !a.Maybe {
		return true
	}
	have := a.written()
	for i, o := range r.pending[:r.top] {
		if o == nil || o == a || o.Kind == copyset.OpWrite || c.done.has(i) {
			continue
		}
		if _, ok := o.step(have); ok {
			return true
		}
	}
	return false
}
