package inventory

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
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
}

// Paths remembers through which gateways each host is logged in to each target.
//
// A gateway's report replaces its paths, so those of a gateway that is down are the ones that it took with it. If a host
// ends its last session at a gateway that is up, it has logged out or was switched off. Its paths through gateways that
// have not reported since are then dropped as soon as those are down, because nothing waits for them.
type Paths struct {
	o Options

	mu struct {
		sync.Mutex
		// gateways has the ids of each login's gateways, ascending. The slices are replaced, never modified.
		gateways map[Login][]uint64
		// logins is the inverse of gateways. A login is true while the host has ended another session since the
		// gateway's last report.
		logins map[uint64]map[Login]bool
		// changed are the logins whose records are outdated.
		changed map[Login]struct{}
	}
}

func newPaths(o Options) *Paths {
	p := &Paths{o: o}
	p.mu.gateways = map[Login][]uint64{}
	p.mu.logins = map[uint64]map[Login]bool{}
	p.mu.changed = map[Login]struct{}{}
	return p
}

// load reads the records. It runs before p is shared.
func (p *Paths) load(ctx context.Context) error {
	defer clear(p.mu.changed)
	return metastore.LoadAll(ctx, p.o.Store, pathTable, func(_ string, r *pathRecord) error {
		for _, g := range r.Gateways {
			p.addLocked(r.Login, g)
		}
		return nil
	})
}

func (p *Paths) addLocked(l Login, gateway uint64) {
	old := p.mu.gateways[l]
	if old == nil && len(p.mu.gateways) >= loginsMax {
		return
	}
	if p.mu.logins[gateway] == nil {
		p.mu.logins[gateway] = map[Login]bool{}
	}
	p.mu.logins[gateway][l] = false
	if at, has := slices.BinarySearch(old, gateway); !has {
		p.mu.gateways[l] = slices.Insert(slices.Clone(old), at, gateway)
		p.mu.changed[l] = struct{}{}
	}
}

func (p *Paths) dropLocked(l Login, gateway uint64) {
	delete(p.mu.logins[gateway], l)
	p.mu.gateways[l] = slices.DeleteFunc(slices.Clone(p.mu.gateways[l]), func(g uint64) bool { return g == gateway })
	p.mu.changed[l] = struct{}{}
	if len(p.mu.gateways[l]) == 0 {
		delete(p.mu.gateways, l)
	}
}

// Report replaces the paths through a gateway. It ignores a gateway that is down: one that is stopping asks its hosts to
// log out, and they still need their volumes.
func (p *Paths) Report(gateway uint64, sessions []*metav1.Session) {
	if !p.o.Gateways()[gateway] {
		return
	}
	now := map[Login]bool{}
	for _, s := range sessions {
		if s.GetTarget() != "" { // not a discovery session
			now[Login{strings.ToLower(names.Clean(s.GetInitiator(), textMax)), strings.ToLower(names.Clean(s.GetTarget(), textMax))}] = true
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.mu.logins[gateway] {
		if now[l] {
			continue
		}
		p.dropLocked(l, gateway)
		for _, other := range p.mu.gateways[l] {
			p.mu.logins[other][l] = true
		}
	}
	for l := range now {
		p.addLocked(l, gateway)
	}
}

// pruneLocked drops the paths through gateways that were removed, and the lost paths of hosts that were unbound or have
// logged out.
func (p *Paths) pruneLocked(serving map[uint64]bool) {
	for gateway, logins := range p.mu.logins {
		up, known := serving[gateway]
		if up {
			continue
		}
		for l, ended := range logins {
			if !known || !p.o.Serves(l.Target, l.Initiator) || ended && !slices.ContainsFunc(p.mu.gateways[l], func(g uint64) bool { return serving[g] && !p.mu.logins[g][l] }) {
				p.dropLocked(l, gateway)
			}
		}
		if len(logins) == 0 {
			delete(p.mu.logins, gateway)
		}
	}
}

// LostPath is a path through a gateway that is down.
type LostPath struct {
	Login
	Gateway uint64
	// Last is true if the login has no path through a gateway that may be serving.
	Last bool
}

// Lost returns the paths through gateways that are down, sorted by initiator, target and gateway. The gateways in
// stopping count as down too.
func (p *Paths) Lost(stopping ...uint64) (out []LostPath) {
	serving := p.o.Gateways()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pruneLocked(serving)
	serves := func(g uint64) bool { return serving[g] && !slices.Contains(stopping, g) }
	for gateway, logins := range p.mu.logins {
		if serves(gateway) {
			continue
		}
		for l := range logins {
			out = append(out, LostPath{l, gateway, !slices.ContainsFunc(p.mu.gateways[l], serves)})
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
			x.Put(pathTable, l.key(), pathRecord{l, gateways})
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
