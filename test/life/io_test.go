package life

import (
	"errors"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

// recordIO brings the model up to date with the operations that the hosts have started and ended.
func (l *life) recordIO() {
	for _, o := range l.journal.take() {
		if o.kind != opRead && o.kind != opReadKeys && !o.isReservation() {
			o.change = o.volume.add(&change{first: o.first, count: o.count, to: image{{o.written}}, start: o.start, end: never, byHost: true})
		}
		l.running = append(l.running, o)
	}
	l.running = slices.DeleteFunc(l.running, func(o *operation) bool {
		if o.isReservation() {
			o.volume.accessChanged = time.Now()
			mark(&o.volume.other(o.host).aborted, o.kind == opAbort)
		}
		mark(&o.volume.waited, o.waited() >= pauseMax)
		if !isClosed(o.done) {
			return false
		}
		l.recordEnd(o)
		if o.err == nil && o.waited() >= slowAfter {
			o.host.slow = append(o.host.slow, o)
		}
		l.ended = append(l.ended, o)
		return true
	})
}

// waited returns the time that an operation has taken so far.
func (o *operation) waited() time.Duration {
	if isClosed(o.done) {
		return o.end.Sub(o.start)
	}
	return time.Since(o.start)
}

func (l *life) recordEnd(o *operation) {
	if o.isReservation() {
		l.recordReservation(o)
	}
	if o.change == nil {
		return
	}
	o.change.end = o.end
	o.change.certain = o.err == nil
	o.change.void = len(o.attempts()) == 0
	if errors.Is(o.err, initiator.ErrMiscompare) {
		// A copyset forgets the outcome of an earlier attempt when another command changes the block.
		o.change.void = len(o.attempts()) == 1 || !isContended(o)
		// docs/reference/metadata-restore.md: the initiator has a new id, so the copyset does not recognize its retry.
		if len(o.attempts()) > 1 && l.unmanaged.learned(l.restoredAt).After(o.start) {
			o.change.void = false
		}
	}
	o.host.applyBans(o)
}

// isContended reports whether something else may have changed the block of a COMPARE AND WRITE while that was running.
func isContended(o *operation) bool {
	return slices.ContainsFunc(o.volume.history, func(c *change) bool {
		overlaps := !c.end.Before(o.start) && !c.start.After(o.end)
		return c != o.change && !c.observed && c.covers(o.first) && overlaps
	})
}

// checkIO checks the operations that have ended, and how long the others have waited. It follows a listing, because that
// shows the volumes that refuse their hosts.
func (l *life) checkIO() {
	l.truth.update()
	l.recordIO()
	ended := l.ended
	l.ended = nil
	for _, o := range ended {
		l.checkEnded(o)
	}
	for _, o := range l.running {
		l.checkWait(o, time.Now())
	}
}

func (l *life) checkEnded(o *operation) {
	miscompare := errors.Is(o.err, initiator.ErrMiscompare)
	if o.err != nil && !miscompare && o.err.Error() != o.host.lastError || o.end.Sub(o.start) > pauseMax {
		l.note("%v ended at %s with the error %v", o, clock(o.end), o.err)
	}
	if o.err != nil {
		o.host.lastError = o.err.Error()
	}
	l.checkWait(o, o.end)
	o.host.checkBans(o)

	switch {
	case isRefusal(o.err):
		l.checkRefusal(o)
	case miscompare:
		checkMiscompare(o)
	case o.err != nil: // the host has given up, or the volume has shrunk
	case o.kind == opRead:
		l.checkRead(o)
	case o.kind == opReadKeys:
		l.checkKeys(o)
	case o.kind == opExchange:
		l.checkExchange(o)
	}
	if o.err == nil && !o.isReservation() {
		o.host.served[o.lastPortal()] = o.end
	}
}

// possible returns what the blocks of an operation may have held while it was running.
func (o *operation) possible() image {
	return o.volume.rangeDuring(o.first, o.count, o.start, o.end, never)
}

func (l *life) checkRead(o *operation) {
	want := o.possible()
	if !l.readsFailed.Before(o.start) { // docs/reference/repairs.md, "Replicas that are kept"
		want = want.or(unreadable)
	}
	l.compare("volume "+o.volume.name()+", read by "+o.host.name+" at "+clock(o.start)+",", o.first, o.read, want)
}

func checkMiscompare(o *operation) {
	if slices.Equal(o.possible().at(o.first), []stamp{o.expected}) {
		violated("data", "%v reports a miscompare after %d attempts, although nothing else has replaced %v", o, len(o.attempts()), o.expected)
	}
}

// checkExchange checks that a COMPARE AND WRITE has found what it expected, and is the only one to have replaced that.
func (l *life) checkExchange(o *operation) {
	v := o.volume
	if len(o.attempts()) > 1 {
		l.count("retry of COMPARE AND WRITE")
	}
	if held := o.possible().at(o.first); !slices.Contains(held, o.expected) {
		violated("data", "%v has replaced %v, but the block had one of %v", o, o.expected, held)
	}
	if o.expected.counter() == 0 { // zeros can return, and so can a write that is retried
		return
	}
	other := v.exchanged[o.expected]
	v.exchanged[o.expected] = o
	if other == nil {
		return
	}
	returned := slices.ContainsFunc(v.history, func(c *change) bool { return c.count == allBlocks && c.end.After(other.start) })
	if !returned {
		violated("data", "%v and %v have both replaced %v", other, o, o.expected)
	}
}
