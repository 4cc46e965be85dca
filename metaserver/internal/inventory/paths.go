package inventory

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
)

// loginsMax bounds the logins that are remembered. Further ones raise no alarm.
const loginsMax = 100_000

// Login is a host and a target that it is logged in to, by their iSCSI names in lower case.
type Login struct {
	Initiator string `json:"initiator"`
	Target    string `json:"target"`
}

func (l Login) key() string { return l.Target + " " + l.Initiator }

// pathRecord is the record of a login.
type pathRecord struct {
	Login
	Gateways []uint64 `json:"gateways"`
	// Excluded are those of Gateways that are no candidates.
	Excluded []uint64 `json:"excluded,omitempty"`
}

// path is what a gateway has reported last of a login.
type path struct {
	// lost is the cause for which the path has failed, as in metav1.LostPath, or empty.
	lost        string
	sinceUnixMs int64
	// stall is set if lost is apistate.PathStalled.
	stall Stall
	// avoided means that the gateway has asked the host to prefer its other paths.
	avoided bool
	// unresponsive means that the host is late to respond. The path is not lost yet, but nothing may rely on it.
	unresponsive bool
	// ended means that the host has ended another session since this one last worked.
	ended bool
	// worksSince is the time since which the path has worked without a break, or zero.
	worksSince time.Time
}

// Stall describes a connection on which data does not get through, as in metav1.LostPath.
type Stall struct {
	Address, Portal string
	MTU             uint32
}

func (s path) works() bool { return s.lost == "" && !s.unresponsive }

// Paths remembers through which gateways each host is logged in to each target.
//
// A gateway's report replaces its paths, so those of a gateway that is down are the ones that it took with it. A path is
// also lost if its portal has no link, or if its session has timed out. If a host ends its last session in another way,
// it has logged out or was shut down. Its lost paths are then dropped, because nothing waits for them.
type Paths struct {
	o Options

	mu struct {
		sync.Mutex
		// gateways has the ids of each login's gateways, ascending. The slices are replaced, never modified.
		gateways map[Login][]uint64
		// logins is the inverse of gateways.
		logins map[uint64]map[Login]path
		// candidates has an entry for each key of gateways, and briefly for those that were removed.
		candidates map[Login]*candidates
		// listed is the result of Candidates, or nil after a change.
		listed []Candidates
		// changed are the logins whose records are outdated.
		changed map[Login]struct{}
	}
}

func newPaths(o Options) *Paths {
	p := &Paths{o: o}
	p.mu.candidates = map[Login]*candidates{}
	p.mu.gateways = map[Login][]uint64{}
	p.mu.logins = map[uint64]map[Login]path{}
	p.mu.changed = map[Login]struct{}{}
	return p
}

// load reads the records. It runs before p is shared.
func (p *Paths) load(ctx context.Context) error {
	defer clear(p.mu.changed)
	return metastore.LoadAll(ctx, p.o.Store, pathTable, func(_ string, r *pathRecord) error {
		c := &candidates{}
		p.mu.candidates[r.Login] = c
		for _, g := range r.Gateways {
			var s path
			if !slices.Contains(r.Excluded, g) {
				s.worksSince = p.o.Now()
				c.gateways = append(c.gateways, g)
			}
			p.addLocked(r.Login, g, s)
		}
		return nil
	})
}

func (p *Paths) addLocked(l Login, gateway uint64, s path) {
	old := p.mu.gateways[l]
	if old == nil && len(p.mu.gateways) >= loginsMax {
		return
	}
	if p.mu.logins[gateway] == nil {
		p.mu.logins[gateway] = map[Login]path{}
	}
	if p.mu.candidates[l] == nil {
		p.mu.candidates[l] = &candidates{}
	}
	p.mu.logins[gateway][l] = s
	if at, has := slices.BinarySearch(old, gateway); !has {
		p.mu.gateways[l] = slices.Insert(slices.Clone(old), at, gateway)
		p.candidatesChangedLocked(l)
	}
}

func (p *Paths) dropLocked(l Login, gateway uint64) {
	delete(p.mu.logins[gateway], l)
	p.mu.gateways[l] = slices.DeleteFunc(slices.Clone(p.mu.gateways[l]), func(g uint64) bool { return g == gateway })
	p.candidatesChangedLocked(l)
	if len(p.mu.gateways[l]) == 0 {
		delete(p.mu.gateways, l)
	}
}

func newLogin(initiator, target string) Login {
	return Login{strings.ToLower(names.Clean(initiator, textMax)), strings.ToLower(names.Clean(target, textMax))}
}

// reportedPaths returns the paths in a gateway's report. A login with several sessions works if one of them does.
func reportedPaths(sessions []*metav1.Session, timedOut []*metav1.LostPath) map[Login]path {
	out := map[Login]path{}
	for _, s := range sessions {
		l := newLogin(s.GetInitiator(), s.GetTarget())
		old, seen := out[l]
		switch {
		case l.Target == "" || seen && old.works(): // a discovery session is no path
		case s.GetNoLink():
			out[l] = path{lost: apistate.PathNoLink}
		case !s.GetUnresponsive() || !seen:
			out[l] = path{unresponsive: s.GetUnresponsive(), avoided: s.GetAvoided()}
		}
	}
	for _, t := range timedOut {
		l := newLogin(t.GetInitiator(), t.GetTarget())
		if old, seen := out[l]; !seen || !old.works() {
			out[l] = path{
				lost: cmp.Or(names.Clean(t.GetCause(), wordMax), apistate.PathTimeout), sinceUnixMs: t.GetSinceUnixMs(),
				stall: Stall{names.Clean(t.GetAddress(), textMax), names.Clean(t.GetPortal(), textMax), t.GetMtu()},
			}
		}
	}
	return out
}

// Report replaces the paths through a gateway. It ignores a gateway that is down: one that is stopping asks its hosts to
// log out, and they still need their volumes.
func (p *Paths) Report(gateway uint64, sessions []*metav1.Session, timedOut []*metav1.LostPath) {
	if !p.o.Gateways()[gateway] {
		return
	}
	now := reportedPaths(sessions, timedOut)
	p.mu.Lock()
	defer p.mu.Unlock()
	for l, old := range p.mu.logins[gateway] {
		if _, stays := now[l]; stays {
			continue
		}
		p.dropLocked(l, gateway)
		for _, other := range p.mu.gateways[l] {
			s := p.mu.logins[other][l]
			s.ended = s.ended || old.lost == ""
			p.mu.logins[other][l] = s
		}
	}
	for l, s := range now {
		old, known := p.mu.logins[gateway][l]
		s.ended = old.ended && !s.works()
		if !known && s.lost != "" { // a lost path that was dropped stays so
			continue
		}
		if s.works() && !s.avoided {
			s.worksSince = cmp.Or(old.worksSince, p.o.Now())
		}
		p.addLocked(l, gateway, s)
	}
}

// pruneLocked drops the paths through gateways that were removed, and the lost paths of hosts that were unbound or have
// logged out. While most gateways seem down, a host that has left one may well be working at the others.
func (p *Paths) pruneLocked(serving map[uint64]bool) {
	blind := mostAreDown(serving)
	inUse := func(l Login) bool {
		return slices.ContainsFunc(p.mu.gateways[l], func(g uint64) bool {
			s := p.mu.logins[g][l]
			return serving[g] && s.works() && !s.ended
		})
	}
	for gateway, logins := range p.mu.logins {
		up, known := serving[gateway]
		for l, s := range logins {
			if up && s.lost == "" {
				continue
			}
			if !known || !p.o.Serves(l.Target, l.Initiator) || s.ended && !blind && !inUse(l) {
				p.dropLocked(l, gateway)
			}
		}
		if len(logins) == 0 {
			delete(p.mu.logins, gateway)
		}
	}
}

// GatewaysOf returns the gateways at which hosts are logged in to any of the targets. For a gateway that is down, its
// last report counts, even if an earlier metaserver has received it.
func (p *Paths) GatewaysOf(targets []string) map[uint64]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := map[uint64]bool{}
	for gateway, logins := range p.mu.logins {
		for l, s := range logins {
			if s.lost == "" && slices.Contains(targets, l.Target) {
				out[gateway] = true
				break
			}
		}
	}
	return out
}

// Working returns the number of logins that have a working path through a gateway.
func (p *Paths) Working(gateway uint64) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range p.mu.logins[gateway] {
		if s.works() {
			n++
		}
	}
	return n
}

// LostPath is a path that has ended without a logout.
type LostPath struct {
	Login
	Gateway uint64
	// Last is true if the login has no working path through a gateway that may be serving.
	Last bool
	// Cause is as in metav1.LostPath. SinceUnixMs is set only after a timeout or a stall.
	Cause       string
	SinceUnixMs int64
	Stall       Stall
}

// Lost returns the lost paths, sorted by initiator, target and gateway. The gateways in stopping count as down too, but
// only for the paths that they still have.
func (p *Paths) Lost(stopping ...uint64) (out []LostPath) {
	serving := p.o.Gateways()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pruneLocked(serving)
	serves := func(g uint64) bool { return serving[g] && !slices.Contains(stopping, g) }
	for gateway, logins := range p.mu.logins {
		up := serves(gateway)
		for l, s := range logins {
			if up && s.lost == "" || s.lost != "" && slices.Contains(stopping, gateway) {
				continue
			}
			if !up {
				s = path{lost: apistate.PathGatewayDown}
			}
			works := func(g uint64) bool { return serves(g) && p.mu.logins[g][l].works() }
			out = append(out, LostPath{l, gateway, !slices.ContainsFunc(p.mu.gateways[l], works), s.lost, s.sinceUnixMs, s.stall})
		}
	}
	slices.SortFunc(out, func(a, b LostPath) int {
		return cmp.Or(cmp.Compare(a.Initiator, b.Initiator), cmp.Compare(a.Target, b.Target), cmp.Compare(a.Gateway, b.Gateway))
	})
	return out
}

// store stores one transaction of changed records. Calls must not overlap.
func (p *Paths) store(ctx context.Context) error {
	serving := p.o.Gateways()
	x := &metastore.Tx{}
	taken := map[Login]struct{}{}
	p.mu.Lock()
	p.pruneLocked(serving)
	for l := range p.mu.changed {
		if full(x) {
			break
		}
		if gateways := p.mu.gateways[l]; gateways != nil {
			excluded := slices.DeleteFunc(slices.Clone(gateways), func(g uint64) bool { return slices.Contains(p.mu.candidates[l].gateways, g) })
			x.Put(pathTable, l.key(), pathRecord{l, gateways, excluded})
		} else {
			x.Delete(pathTable, l.key())
		}
		taken[l] = struct{}{}
		delete(p.mu.changed, l)
	}
	p.mu.Unlock()
	err := p.o.Store.Commit(ctx, &x.Batch)
	if err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		maps.Copy(p.mu.changed, taken)
	}
	return err
}
