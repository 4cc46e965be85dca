package inventory

import (
	"context"
	"maps"
	"slices"
	"sync"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
)

// holdersPerTargetMax bounds the holders of a target, because an entry * admits any number of names.
const holdersPerTargetMax = 4096

// holderRecord is the record of a holder.
type holderRecord struct {
	Login
	// Gateways are those at which the host has logged in, and not out.
	Gateways []uint64 `json:"gateways"`
}

// Holders remembers the hosts that may have the disks of a target: mounted, and with data in their caches.
//
// Invariant: a host is a holder from the first report of its session until it has logged out at each gateway at which it has
// logged in, or the target no longer serves it. A broken connection, a timeout, or the loss of a gateway changes nothing,
// because the host keeps its disks and reconnects.
//
// Beyond the limits, further hosts of a target are not remembered. Its first one always is, so the target counts as held.
type Holders struct {
	o Options

	mu struct {
		sync.Mutex
		// targets maps each target to its holders, and those to their gateways. The slices are replaced, never modified.
		targets map[string]map[string][]uint64
		count   int
		// changed are the logins whose records are outdated.
		changed map[Login]struct{}
	}
}

func newHolders(o Options) *Holders {
	h := &Holders{o: o}
	h.mu.targets = map[string]map[string][]uint64{}
	h.mu.changed = map[Login]struct{}{}
	return h
}

// load reads the records. It runs before h is shared.
func (h *Holders) load(ctx context.Context) error {
	err := metastore.LoadAll(ctx, h.o.Store, holderTable, func(_ string, r *holderRecord) error {
		h.setLocked(r.Login, r.Gateways)
		return nil
	})
	clear(h.mu.changed)
	for target := range h.mu.targets {
		h.pruneLocked(target)
	}
	return err
}

// setLocked replaces the gateways of a login. Without any, the host is no holder.
func (h *Holders) setLocked(l Login, gateways []uint64) {
	hosts := h.mu.targets[l.Target]
	if hosts == nil {
		hosts = map[string][]uint64{}
		h.mu.targets[l.Target] = hosts
	}
	h.mu.count -= len(hosts)
	hosts[l.Initiator] = gateways
	if len(gateways) == 0 {
		delete(hosts, l.Initiator)
	}
	h.mu.count += len(hosts)
	if len(hosts) == 0 {
		delete(h.mu.targets, l.Target)
	}
	h.mu.changed[l] = struct{}{}
}

// Report takes the sessions of a gateway, and the logins that have ended since its last report.
func (h *Holders) Report(gateway uint64, sessions []*metav1.Session, ended []*metav1.EndedLogin) {
	known := h.o.Gateways()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range ended {
		l := newLogin(e.GetInitiator(), e.GetTarget())
		if !e.GetLoggedOut() {
			h.addLocked(l, gateway)
			continue
		}
		if held := h.mu.targets[l.Target][l.Initiator]; held != nil {
			h.setLocked(l, slices.DeleteFunc(slices.Clone(held), func(g uint64) bool {
				_, exists := known[g] // no host can log out at a gateway that was removed
				return g == gateway || !exists
			}))
		}
	}
	for _, s := range sessions {
		h.addLocked(newLogin(s.GetInitiator(), s.GetTarget()), gateway)
	}
}

func (h *Holders) addLocked(l Login, gateway uint64) {
	hosts := h.mu.targets[l.Target]
	held := hosts[l.Initiator]
	noRoom := len(hosts) >= holdersPerTargetMax || len(hosts) > 0 && h.mu.count >= loginsMax
	if slices.Contains(held, gateway) || held == nil && noRoom || !h.o.Serves(l.Target, l.Initiator) {
		return
	}
	h.setLocked(l, append(slices.Clone(held), gateway))
}

// Prune forgets the holders that a target no longer serves. Call it after access was revoked, so that they do not count
// again when it is granted once more.
func (h *Holders) Prune(target string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pruneLocked(target)
}

func (h *Holders) pruneLocked(target string) {
	for initiator := range h.mu.targets[target] {
		if !h.o.Serves(target, initiator) {
			h.setLocked(Login{initiator, target}, nil)
		}
	}
}

// Of returns the sorted initiator names of the holders of a target.
func (h *Holders) Of(target string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pruneLocked(target)
	return slices.Sorted(maps.Keys(h.mu.targets[target]))
}

// store stores one transaction of changed records. Calls must not overlap.
func (h *Holders) store(ctx context.Context) error {
	x := &metastore.Tx{}
	taken := map[Login]struct{}{}
	h.mu.Lock()
	for l := range h.mu.changed {
		if full(x) {
			break
		}
		if gateways := h.mu.targets[l.Target][l.Initiator]; gateways != nil {
			x.Put(holderTable, l.key(), holderRecord{l, gateways})
		} else {
			x.Delete(holderTable, l.key())
		}
		taken[l] = struct{}{}
		delete(h.mu.changed, l)
	}
	h.mu.Unlock()
	err := h.o.Store.Commit(ctx, &x.Batch)
	if err != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		maps.Copy(h.mu.changed, taken)
	}
	return err
}
