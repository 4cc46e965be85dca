package life

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/transcript"
)

// reservationMax is how long a step waits for a reservation command.
const reservationMax = 5 * time.Second

// access is what the test knows of a host's right to write.
type access struct {
	// bound is set if the last listing has shown the host's binding, and unbound from a command that removes it until the next bind.
	bound, unbound bool
	binding        *setting[bool]
	// barred is the last time at which the host may have had no binding.
	barred time.Time
	// unregistered is set while a reservation may exclude the host. registered is when that has last ended.
	unregistered bool
	registered   time.Time
	// aborted is the last time at which a PREEMPT AND ABORT against the host was running.
	aborted time.Time
	bans    []*ban
	// lastError keeps the notes free of repetitions.
	lastError string
}

// The causes of bans.
const (
	byUnbind  = "unbound"
	byPreempt = "preempted"
)

// ban is a time in which none of a host's writes may take effect.
type ban struct {
	cause    string
	from, to time.Time
}

func (a *access) isFenced() bool { return a.unbound || a.unregistered }

// isReady reports whether a host has all its rights, and no command of a step that could change them.
func (h *host) isReady() bool { return h.isIdle() && !h.isFenced() }

func (a *access) beginBan(cause string, from time.Time) {
	a.bans = append(a.bans, &ban{cause, from, never})
}

func (a *access) endBans(cause string) {
	for _, b := range a.bans {
		if b.cause == cause && b.to.Equal(never) {
			b.to = time.Now()
		}
	}
}

// endForgottenUnbind ends the ban of a host that restored metadata may admit, because the description may still do so.
func (a *access) endForgottenUnbind() {
	if a.binding.mayBe(true) {
		a.endBans(byUnbind)
	}
}

// banAt returns the first ban that is in force at a time, or nil.
func (a *access) banAt(t time.Time) *ban {
	return first(a.bans, func(b *ban) bool { return t.After(b.from) && t.Before(b.to) })
}

// applyBans limits the effect of a write that has ended during a ban to the time before it.
func (a *access) applyBans(o *operation) {
	if b := a.banAt(o.end); b != nil {
		o.change.end = b.from
		o.change.void = o.change.void || o.start.After(b.from)
	}
}

func (a *access) checkBans(o *operation) {
	if b := a.banAt(o.end); b != nil && o.change != nil && o.err == nil && o.start.After(b.from) {
		violated("data", "%v has succeeded, although the host was %s at %s", o, b.cause, clock(b.from))
	}
}

// checkKeys checks that a preempted host is not told that it is registered. Restored metadata may have its key again.
func (l *life) checkKeys(o *operation) {
	preempted := func(b *ban) bool { return b.cause == byPreempt && o.start.After(b.from) && o.end.Before(b.to) }
	if b := first(o.host.bans, preempted); b != nil && slices.Contains(o.keys, o.host.key()) && l.restoredAt.Before(b.from) {
		violated("data", "%v lists the key of the host, although that was preempted at %s", o, clock(b.from))
	}
}

// unbindHosts is the effect of "volume unbind". The hosts continue to write.
func (l *life) unbindHosts(c *command) {
	v := l.named(c.args[0])
	hosts := v.hosts[:]
	if name := c.flag("--from"); name != "" {
		hosts = []*host{v.host(name)}
	}
	wasBound := those(hosts, func(h *host) bool { return h.bound })
	for _, h := range hosts {
		h.unbound = true
		propose(c, h.binding, false)
	}
	c.ended = func(r transcript.Result) {
		v.accessChanged = time.Now()
		// As the command's help says, nothing takes effect afterwards unless it warns of pending copysets.
		if r.Err != nil || strings.Contains(r.Stderr, "have not received the change") {
			return
		}
		for _, h := range wasBound {
			h.beginBan(byUnbind, time.Now())
		}
	}
}

// reserve registers both hosts, and makes sure that there is a reservation.
func (l *life) reserve(v *volume, holder string) {
	h := v.host(holder)
	v.reserved = true
	if l.tryReservation(h, opRegister) && l.tryReservation(v.other(h), opRegister) && l.tryReservation(h, opReserve) {
		v.heldSince = time.Now()
	}
}

// fenceStep takes the right to write from some hosts, and lets the first of them try.
func (l *life) fenceStep(c *transcript.Call) {
	v := l.named(c.Args[1])
	victim := v.host(c.Args[2])
	switch {
	case c.Args[0] == "unbind" && len(c.Args) > 3:
		l.do("ashlar volume unbind " + v.name() + " --timeout 10s --yes")
	case c.Args[0] == "unbind":
		l.do("ashlar volume unbind " + v.name() + " --from " + victim.name + " --timeout 10s --yes")
	case v.heldSince.After(l.restoredAt) && v.hosts[0].isReady() && v.hosts[1].isReady():
		victim.unregistered = true
		l.hurry(v.name())
		l.tryReservation(v.other(victim), c.Args[0])
	default:
		l.note("skipped: the volume has no reservation, or a host is fenced or busy")
	}

	if victim.banAt(time.Now().Add(tick)) != nil {
		l.count("fence " + c.Args[0])
	}
	if victim.isIdle() {
		victim.begin(l.journal.newWrite(blocksIn(v.listed.GetSize())-1, 1))
		endsWithin(foregroundMax, victim.requested)
	}
}

// tryReservation reports whether a command has succeeded soon. A RESERVE may also find that the other host is the holder.
func (l *life) tryReservation(h *host, kind string) bool {
	if !h.isIdle() || h.unbound {
		return false
	}
	if kind == opRegister {
		h.endBans(byPreempt)
		h.workload.checksKeys.Store(true)
	}
	o := h.begin(newOperation(kind, 0, 0))
	if !endsWithin(reservationMax, h.requested) {
		return false
	}
	l.recordIO()
	return o.err == nil || kind == opReserve && isConflict(o.err)
}

func (l *life) recordReservation(o *operation) {
	switch {
	case o.err != nil:
	case o.kind == opRegister && o.start.After(l.restoredAt):
		o.host.unregistered = false
		o.host.registered = o.end
	case o.kind == opPreempt || o.kind == opAbort:
		o.volume.other(o.host).beginBan(byPreempt, o.end)
	}
}

// readmit gives both hosts of a volume the right to write, as far as the cluster responds.
func (l *life) readmit(v *volume) {
	for _, h := range v.hosts {
		if h.unbound || !h.bound {
			l.bind(v, h)
		}
		// A preemption that is still running would undo the registration.
		if h.unregistered && isClosed(v.other(h).requested) {
			l.tryReservation(h, opRegister)
		}
	}
}

// readmitAll waits until all hosts of a healthy cluster can write.
func (l *life) readmitAll() {
	l.await("work", workMax, func() error {
		for _, listed := range those(l.seen.volumes, isUsable) {
			v := l.volumes[listed.GetId()]
			l.readmit(v)
			if slices.ContainsFunc(v.hosts[:], (*host).isFenced) {
				return fmt.Errorf("a host of %s cannot be bound or registered", v.name())
			}
		}
		return nil
	})
}

// restoreAccess follows a metadata restore, after which reservations are as in the backup, and so are bindings until the
// volume is reconciled. A host that was preempted or unbound stays out, at least until the volume is accepted: see
// docs/disaster-recovery.md, "After a restore".
func (l *life) restoreAccess(v *volume) {
	for _, h := range v.hosts {
		if l.salvaged { // the survivors may not know of the revocation
			h.endForgottenUnbind()
		}
		h.unregistered = v.reserved
		if v.outdated {
			h.bound = false
		}
	}
	v.accessChanged = time.Now()
}

// fence cuts the victim's gateway off from the metaservers in some lives, so that only the copysets can stop its writes.
func (g *generator) fence(how string) {
	listed := g.someVolume()
	if listed == nil {
		return
	}
	v := g.volumes[listed.GetId()]
	victim := pick(g, v.hosts[:]...)
	victims := victim.name
	if how != "unbind" {
		g.step("reserve %s %s", v.name(), pick(g, v.hosts[:]...).name)
	} else if g.chance(2) {
		victims += " " + v.other(victim).name
	}
	if g.chance(2) {
		g.cutFromMetaservers(g.gatewayOf(v, victim).Name)
	}
	g.step("fence %s %s %s", how, v.name(), victims)
	if g.chance(2) {
		g.wait()
		g.step("readmit %s", v.name())
	}
}
