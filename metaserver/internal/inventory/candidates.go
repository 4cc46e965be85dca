package inventory

import (
	"cmp"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// settleTime is how long a login's candidates have to be outdated before they change. Gateways report at different moments,
// and a host logs in and out at one after the other, which should cause one change at most.
const settleTime = 3 * time.Second

// candidates are the gateways among which a login's optimized path is chosen.
type candidates struct {
	// gateways has their ids, ascending. It is replaced, never modified.
	gateways []uint64
	// outdated is the time since which the reports have called for others, or zero.
	outdated time.Time
}

// Candidates are the gateways among which a login's optimized path is chosen.
type Candidates struct {
	Login
	// Gateways has their ids, ascending. It must not be modified.
	Gateways []uint64
	// Used has all gateways at which the login has a path, working or lost, ascending. It must not be modified.
	Used []uint64
}

// Candidates returns the candidates of the logins that have any, or a path, sorted by target and initiator. The result is shared.
func (p *Paths) Candidates() (out []Candidates) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.listed != nil {
		return p.mu.listed
	}
	for l, c := range p.mu.candidates {
		if used := p.mu.gateways[l]; len(c.gateways)+len(used) > 0 {
			out = append(out, Candidates{l, c.gateways, used})
		}
	}
	slices.SortFunc(out, func(a, b Candidates) int {
		return cmp.Or(cmp.Compare(a.Target, b.Target), cmp.Compare(a.Initiator, b.Initiator))
	})
	p.mu.listed = out
	return out
}

// updateCandidates makes the candidates follow the reports. A gateway that is down is removed immediately, so that it has
// to qualify again when it returns.
func (p *Paths) updateCandidates() {
	serving := p.o.Gateways()
	if mostAreDown(serving) {
		return
	}
	down := func(g uint64) bool { return !serving[g] }
	now := p.o.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for gateway, logins := range p.mu.logins {
		if serving[gateway] {
			continue
		}
		for l, s := range logins {
			s.worksSince = time.Time{}
			logins[l] = s
		}
	}
	for l, c := range p.mu.candidates {
		if slices.ContainsFunc(c.gateways, down) {
			p.setCandidatesLocked(l, slices.DeleteFunc(slices.Clone(c.gateways), down))
		}
		switch due := p.dueLocked(l, now); {
		case slices.Equal(due, c.gateways):
			c.outdated = time.Time{}
		case c.outdated.IsZero():
			c.outdated = now
		case now.Sub(c.outdated) >= settleTime:
			p.setCandidatesLocked(l, due)
			c.outdated = time.Time{}
		}
		if len(c.gateways) == 0 && p.mu.gateways[l] == nil {
			delete(p.mu.candidates, l)
		}
	}
}

// mostAreDown reports whether a majority of several gateways is silent. The metaserver itself may then be cut off, and its
// successor would inherit candidates that draw all hosts to the faulty machine.
func mostAreDown(serving map[uint64]bool) bool {
	down := 0
	for _, up := range serving {
		if !up {
			down++
		}
	}
	return down > 1 && 2*down > len(serving)
}

func (p *Paths) setCandidatesLocked(l Login, gateways []uint64) {
	p.mu.candidates[l].gateways = gateways
	p.candidatesChangedLocked(l)
}

func (p *Paths) candidatesChangedLocked(l Login) {
	p.mu.listed = nil
	p.mu.changed[l] = struct{}{}
	p.o.CandidatesChanged()
}

// dueLocked returns the candidates that the reports call for. A new path has to work for apistate.PathAgeMin first, unless the
// host has no other. A host without a working path keeps its candidates, because there are no better ones.
func (p *Paths) dueLocked(l Login, now time.Time) []uint64 {
	current := p.mu.candidates[l].gateways
	var working, proven []uint64
	for _, g := range p.mu.gateways[l] {
		since := p.mu.logins[g][l].worksSince
		if since.IsZero() {
			continue
		}
		working = append(working, g)
		if slices.Contains(current, g) || now.Sub(since) >= apistate.PathAgeMin {
			proven = append(proven, g)
		}
	}
	switch {
	case len(proven) > 0:
		return proven
	case len(working) == 0 && p.mu.gateways[l] != nil:
		return current
	}
	return working
}
