package portal

import (
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/session"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/target"
)

const (
	// slowTicks is the time after which a command is slow (2 s).
	slowTicks = 8
	// patienceTicks is how long a command may wait at an isolated gateway (8 s). After a short outage, it waits for TCP's
	// next retransmission and then for an election.
	patienceTicks = 32
	// awayFor is how long the logins of a host that was sent away are refused. A host that can log in again within 15 s may
	// retry on the same path, and one without any path for 35 s may fail its I/O.
	awayFor = 20 * time.Second
	// spareFor is how long a host is left alone after it has found no better path.
	spareFor = 5 * time.Minute
	// awayMax bounds the hosts that are remembered as sent away, and also the stalled paths.
	awayMax = 4096
)

var errIsolated = errors.New("portal: the gateway cannot serve, and has sent the host to its other paths")

// eviction records that an isolated gateway has sent a host away from a target.
type eviction struct {
	// until is when the host may log in again.
	until time.Time
	// sparedUntil is when it may be sent away again.
	sparedUntil time.Time
	// commands are those that were running.
	commands []session.Fingerprint
}

// evictions holds the last eviction of each host and target, until the gateway is no longer isolated.
type evictions struct {
	seed maphash.Seed
	mu   sync.Mutex
	last map[target.Login]eviction
}

// add records an eviction, unless the host has returned with one of the commands of its last one. No other path has
// completed that command, so the host has nowhere to go.
func (e *evictions) add(l target.Login, commands []session.Fingerprint) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	last, known := e.last[l]
	if slices.ContainsFunc(commands, func(f session.Fingerprint) bool { return slices.Contains(last.commands, f) }) {
		last.sparedUntil = time.Now().Add(spareFor)
		e.last[l] = last
	}
	if time.Now().Before(last.sparedUntil) || !known && len(e.last) >= awayMax {
		return false
	}
	if e.last == nil {
		e.last = map[target.Login]eviction{}
	}
	e.last[l] = eviction{until: time.Now().Add(awayFor), commands: commands}
	return true
}

func (e *evictions) has(l target.Login) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, known := e.last[l]
	return known
}

func (e *evictions) refuses(l target.Login) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Now().Before(e.last[l].until)
}

// HasSlowCommand reports whether a command has run for about 2 s.
func (p *Portal) HasSlowCommand() bool {
	return slices.ContainsFunc(p.runners(), func(r *runner) bool { return r.longestRun() >= slowTicks })
}

// EvictWaiting is called while the gateway is isolated. It sends the multipath hosts away whose
// commands have waited too long, and reports whether the command of any host has.
func (p *Portal) EvictWaiting() (waiting bool) {
	sessions := map[target.Login][]*runner{}
	for _, r := range p.runners() {
		sessions[r.hostLogin()] = append(sessions[r.hostLogin()], r)
	}
	for l, runners := range sessions {
		if !slices.ContainsFunc(runners, (*runner).hasWaitedTooLong) {
			continue
		}
		waiting = true
		// If the exports show no other path, they may be right, so the host is sent away only once.
		if p.isMultipath(l) || p.mayBeMultipath(l) && !p.evictions.has(l) {
			p.evict(l, runners)
		}
	}
	return waiting
}

// evict resets all of a host's sessions with a target, because its next path might otherwise be another portal here.
func (p *Portal) evict(l target.Login, runners []*runner) {
	var commands []session.Fingerprint
	var conns []*conn
	for _, r := range runners {
		r.locked("evict", func() {
			commands = append(commands, r.engine.Fingerprints(p.evictions.seed)...)
			conns = append(conns, r.conns...)
		})
	}
	if len(commands) == 0 || !p.evictions.add(l, commands) {
		return
	}
	p.log.Warn("sending a host to its other paths: the gateway cannot serve",
		zap.String("initiator", l.Initiator), zap.String("target", l.Target))
	for _, c := range conns {
		_ = c.nc.SetLinger(0) // a reset does not wait behind other output
	}
	for _, r := range runners {
		r.Close(errIsolated)
	}
}

// Readmit accepts the logins of the hosts that EvictWaiting has sent away.
func (p *Portal) Readmit() {
	e := &p.evictions
	e.mu.Lock()
	defer e.mu.Unlock()
	for l, last := range e.last {
		last.until = time.Time{}
		e.last[l] = last
	}
}

// ForgetEvictions is called when the gateway is no longer isolated.
func (p *Portal) ForgetEvictions() {
	p.evictions.mu.Lock()
	defer p.evictions.mu.Unlock()
	p.evictions.last = nil
}

func (p *Portal) isMultipath(l target.Login) bool {
	return p.registry.HasOtherPath(l, p.cfg.Port.Group)
}

func (p *Portal) mayBeMultipath(l target.Login) bool {
	return p.registry.MayHaveOtherPath(l, p.cfg.Port.Group)
}

func (r *runner) hostLogin() target.Login {
	return target.Login{Target: r.entry.Target(), Initiator: r.entry.Initiator()}
}

func (r *runner) longestRun() (ticks int) {
	r.locked("evict", func() { ticks = r.engine.LongestRun() })
	return ticks
}

// hasWaitedTooLong has less patience with a connection on trial, whose commands have already waited on an earlier one.
func (r *runner) hasWaitedTooLong() (tooLong bool) {
	r.locked("evict", func() {
		patience := patienceTicks
		if slices.ContainsFunc(r.conns, func(c *conn) bool { return c.watch.trial > 0 }) {
			patience = suspectTicks
		}
		tooLong = r.engine.LongestRun() >= patience
	})
	return tooLong
}
