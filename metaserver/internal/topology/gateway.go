package topology

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Limits of gateways.
const (
	// gatewaysMax is the number of nonzero 16-bit target port group ids.
	gatewaysMax = 1<<16 - 1
	// portalsMax bounds the portals of one gateway.
	portalsMax = 64
)

// GatewayRecord is the record of a gateway in etcd.
type GatewayRecord struct {
	ID           uint64   `json:"id"`
	Name         string   `json:"name"`
	Portals      []string `json:"portals"`
	AdminAddress string   `json:"admin_address,omitempty"`
	// TPGT is the target portal group tag and target port group, RelativePort the relative port identifier. Neither
	// ever changes.
	TPGT         uint16 `json:"tpgt"`
	RelativePort uint16 `json:"relative_port"`
	// Machine is the id of the machine whose certificate the gateway has presented, or empty.
	Machine string `json:"machine,omitempty"`
	// Removing means that Machine was removed, and the gateway is removed once it is down.
	Removing bool `json:"removing,omitempty"`
	// UnannouncedPortals replaces Portals if the gateway serves only its own machine, so that code which offers Portals to
	// hosts cannot offer these.
	UnannouncedPortals []string `json:"unannounced_portals,omitempty"`
	// KnowsLargeUnmap is set with each registration. Only the previous release reads it, and gives new volumes the smaller
	// UNMAP limits without it.
	KnowsLargeUnmap bool `json:"reads_naa_mark,omitempty"`
}

// Announced reports whether the gateway is offered to hosts.
func (r *GatewayRecord) Announced() bool { return len(r.UnannouncedPortals) == 0 }

// Addresses returns the gateway's portals, announced or not. They are not for hosts.
func (r *GatewayRecord) Addresses() []string { return slices.Concat(r.Portals, r.UnannouncedPortals) }

// gateway is the in-memory state of a gateway.
type gateway struct {
	rec        *GatewayRecord
	beat, wall time.Time
	up         bool
	left       time.Time        // when the gateway reported its stop; zero if it has registered since
	said       GatewayHeartbeat // the last heartbeat
	skew       clockSkew
}

// Gateways holds the gateways' records and the state from their heartbeats.
type Gateways struct {
	t *Topology

	mu struct {
		*sync.RWMutex // the Writer's
		gateways      map[uint64]*gateway
		// grown is set once the term is old enough that a gateway without a heartbeat is down.
		grown bool
	}
}

func newGateways(t *Topology) *Gateways {
	gs := &Gateways{t: t}
	gs.mu.RWMutex = &t.w.RWMutex
	gs.mu.gateways = map[uint64]*gateway{}
	return gs
}

// load reads the records. It runs before gs is shared.
func (gs *Gateways) load(ctx context.Context) error {
	return metastore.LoadAll(ctx, gs.t.o.Store, gatewayTable, func(_ string, v *GatewayRecord) error {
		gs.mu.gateways[v.ID] = &gateway{rec: v}
		return nil
	})
}

// downs marks gateways without a recent heartbeat as down, and reports whether that changed anything. The caller holds
// the lock.
func (gs *Gateways) downs(now time.Time) bool {
	changed := !gs.mu.grown && !gs.t.young(now) // from now on, gateways that were never seen are down
	gs.mu.grown = gs.mu.grown || changed
	for _, g := range gs.mu.gateways {
		if g.up && now.Sub(g.beat) > gs.t.o.DownAfter {
			g.up, changed = false, true
			gs.t.o.Log.Warn("gateway down", zap.String("gateway", g.rec.Name), zap.Duration("silent", now.Sub(g.beat)))
		}
	}
	return changed
}

// GatewayRegistration is the message that a gateway sends when it starts.
type GatewayRegistration struct {
	Name         string
	Portals      []string
	AdminAddress string
	Version      string
	Level        level.Level
	// From is the caller's address, without the port. Machine is as in GatewayRecord.
	From, Machine string
	// Unannounced means that the gateway serves only its own machine.
	Unannounced bool
}

// taken rejects the name of another gateway that is up, because hosts would lose their reservations there. A gateway
// that was killed and restarted counts as the same one if it calls from the same machine with the same portals.
func (g *gateway) taken(r *GatewayRegistration) error {
	if !g.up || g.said.From == r.From && slices.Equal(g.rec.Addresses(), r.Portals) {
		return nil
	}
	at := strings.Join(g.rec.Addresses(), ", ")
	if !g.rec.Announced() && g.said.From != "" { // every hypervisor may have the same portal
		at += " on " + g.said.From
	}
	return apierr.New(apierr.Exists, "a gateway named %s is up at %s: give this one a different name", r.Name, at)
}

// check rejects a registration that cannot be stored.
func (r *GatewayRegistration) check() error {
	switch {
	case r.Name == "" || len(r.Name) > nameMax:
		return apierr.New(apierr.Invalid, "a gateway must register with a name of 1 to %d bytes", nameMax)
	case r.Unannounced && len(r.Portals) == 0:
		return apierr.New(apierr.Invalid, "gateway %s is not announced, and must register with a portal", r.Name)
	case len(r.Portals) > portalsMax:
		return apierr.New(apierr.Invalid, "gateway %s has %d portals, but the limit is %d: listen on fewer addresses", r.Name, len(r.Portals), portalsMax)
	}
	for _, p := range r.Portals {
		if err := names.Portal(p); err != nil {
			return err
		}
	}
	return cmp.Or(names.Printable("the admin address of the gateway", r.AdminAddress), names.Printable("the version of the gateway", r.Version))
}

// Register returns a gateway's record, with the ids stored for its name or with new ones.
func (gs *Gateways) Register(ctx context.Context, r GatewayRegistration) (GatewayRecord, error) {
	if err := r.check(); err != nil {
		return GatewayRecord{}, err
	}
	if err := gs.t.outdated(apierr.Invalid, "gateway "+r.Name, r.Version, r.Level); err != nil {
		return GatewayRecord{}, err
	}
	var rec GatewayRecord
	err := gs.t.w.Update(ctx, func(x *metastore.Tx) error {
		old, err := gs.named(&r)
		if err != nil {
			return err
		}
		known := old != nil
		if !known {
			// A stored name stays valid: under another name the gateway would lose its port, and hosts their
			// reservations.
			if err := names.Printable("the name of the gateway", r.Name); err != nil {
				return err
			}
			ids := gs.t.ids.In(x)
			if ids.Gateway > gatewaysMax {
				return apierr.New(apierr.Exhausted, "the cluster has had %d gateways, which is the limit: give this one the name of a former gateway", gatewaysMax)
			}
			id := ids.Gateway
			ids.Gateway++
			old = &GatewayRecord{ID: id, Name: r.Name, TPGT: uint16(id), RelativePort: uint16(id)}
		}
		rec = *old
		rec.Portals = slices.Clone(r.Portals)
		rec.AdminAddress = r.AdminAddress
		rec.Machine = r.Machine
		rec.KnowsLargeUnmap = true
		rec.UnannouncedPortals = nil
		if r.Unannounced {
			rec.UnannouncedPortals = rec.Portals
			rec.Portals = nil
		}
		rec.Removing = old.Removing && old.Machine == r.Machine
		stored := rec
		if !known || !reflect.DeepEqual(old, &stored) { // a retry must not wait for etcd again
			x.Put(gatewayTable, key(rec.ID), &stored)
		}
		x.Apply(func() {
			g := gs.mu.gateways[rec.ID]
			if g == nil {
				g = &gateway{}
				gs.mu.gateways[rec.ID] = g
			}
			now := gs.t.o.Now()
			g.rec = &stored
			g.said.Version = r.Version
			g.said.Level = r.Level
			g.said.From = r.From
			g.up = true
			g.left = time.Time{}
			g.beat = now
			g.wall = now
		})
		return nil
	})
	if err != nil {
		return GatewayRecord{}, err
	}
	gs.t.o.Log.Info("gateway registered", zap.String("gateway", r.Name), zap.Strings("portals", r.Portals), zap.Bool("announced", !r.Unannounced))
	gs.t.o.Changed()
	return rec, nil
}

// named returns the record with the name of a registering gateway, or nil.
func (gs *Gateways) named(r *GatewayRegistration) (*GatewayRecord, error) {
	gs.mu.RLock()
	defer gs.mu.RUnlock()
	for _, g := range gs.mu.gateways {
		if g.rec.Name == r.Name {
			return g.rec, g.taken(r)
		}
	}
	return nil, nil //nolint:nilnil // a new gateway
}

// GatewayHeartbeat is the content of a gateway's heartbeat.
type GatewayHeartbeat struct {
	Sessions uint32
	Version  string
	// Level is the gateway's feature level, or 0 until it has reported one in this term.
	Level level.Level
	// From is the caller's address, without the port.
	From string
	// Refusing is the limit that made the gateway refuse a host within the last minute, if any.
	Refusing string
	// Conflicts has the addresses of the hosts that compete for an initiator name, by that name. It is never modified.
	Conflicts map[string][]string
	// DownPortals are the portals without a link, and are never modified. NoLink means that the gateway has no others.
	DownPortals []DownPortal
	NoLink      bool
	// Waits are the commands that make no progress, and are never modified.
	Waits []WaitingCommand
}

// WaitingCommand is a command that makes no progress. See metav1.WaitingCommand for the fields.
type WaitingCommand struct {
	Volume          layout.VolumeID
	Copyset         layout.CopysetID
	Read, Aborted   bool
	Age, AbortedFor time.Duration
}

// DownPortal is a portal without a link. Interface is empty if its address has vanished.
type DownPortal struct{ Address, Interface string }

// Heartbeat applies a gateway's heartbeat and returns the time until its next one. at is the gateway's wall clock, or
// zero if not reported.
func (gs *Gateways) Heartbeat(id uint64, at time.Time, said GatewayHeartbeat) (time.Duration, error) {
	gs.mu.Lock()
	g := gs.mu.gateways[id]
	if g == nil {
		gs.mu.Unlock()
		return 0, apierr.New(apierr.NotFound, "gateway %d is not registered: register first", id)
	}
	if err := gs.t.outdated(apierr.NotFound, "gateway "+g.rec.Name, said.Version, said.Level); err != nil {
		gs.mu.Unlock()
		return 0, err
	}
	now := gs.t.o.Now()
	// A delayed heartbeat may arrive after the gateway's Leave. One that arrives more than DownAfter later shows that
	// the gateway is serving, and that the Leave was the delayed message.
	up := g.left.IsZero() || now.Sub(g.left) > gs.t.o.DownAfter
	changed := up != g.up || said.NoLink != g.said.NoLink
	g.beat = now
	g.wall = now
	g.up = up
	g.said = said
	g.skew.add(at, now)
	gs.mu.Unlock()
	if changed {
		gs.t.o.Changed()
	}
	return min(beatCalm, gs.t.o.DownAfter/4), nil
}

// Leave immediately marks a stopping gateway as down, until it registers again or its heartbeats resume.
func (gs *Gateways) Leave(id uint64) error {
	gs.mu.Lock()
	g := gs.mu.gateways[id]
	if g == nil {
		gs.mu.Unlock()
		return apierr.New(apierr.NotFound, "gateway %d is not registered: register first", id)
	}
	now := gs.t.o.Now()
	g.beat = now
	g.wall = now
	g.up = false
	g.left = now
	name := g.rec.Name
	gs.mu.Unlock()
	gs.t.o.Log.Info("gateway stopping", zap.String("gateway", name))
	gs.t.o.Changed()
	return nil
}

// Remove removes a gateway that is down. Ids only increase, so no other gateway gets its target port group.
func (gs *Gateways) Remove(ctx context.Context, name string) error {
	err := gs.t.w.Update(ctx, func(x *metastore.Tx) error {
		gs.mu.RLock()
		defer gs.mu.RUnlock()
		now := gs.t.o.Now()
		for id, g := range gs.mu.gateways {
			switch {
			case g.rec.Name != name:
				continue
			case g.up:
				return apierr.New(apierr.Precondition, "gateway %s is up: stop it first, and remove it when it is down", name)
			case gs.mayServe(g, now):
				return gs.t.tooYoung(now)
			}
			x.Delete(gatewayTable, key(id))
			x.Apply(func() { delete(gs.mu.gateways, id) })
			return nil
		}
		return apierr.New(apierr.NotFound, "there is no gateway %q: see ashlar gateway list", name)
	})
	if err != nil {
		return err
	}
	gs.t.o.Log.Info("gateway removed", zap.String("gateway", name))
	gs.t.o.Changed()
	return nil
}

// Name returns the name of a gateway, or "" if there is none with that id.
func (gs *Gateways) Name(id uint64) string {
	gs.mu.RLock()
	defer gs.mu.RUnlock()
	if g := gs.mu.gateways[id]; g != nil {
		return g.rec.Name
	}
	return ""
}

// Serving is a gateway that may be serving.
type Serving struct {
	ID   uint64
	Name string
	// Heard is true if a heartbeat or registration has arrived in this term. Silent is the time since the last one.
	Heard  bool
	Silent time.Duration
}

func (g *gateway) serving(now time.Time) Serving {
	return Serving{ID: g.rec.ID, Name: g.rec.Name, Heard: !g.beat.IsZero(), Silent: now.Sub(g.beat)}
}

// hasLeft reports whether the gateway has reported its stop, and no later heartbeat has contradicted that.
func (g *gateway) hasLeft(downAfter time.Duration) bool {
	return !g.left.IsZero() && g.beat.Sub(g.left) <= downAfter
}

// MayServe returns the gateways that may be serving, sorted by id: those that are up and, during the first DownAfter of
// a term, those not seen yet.
func (gs *Gateways) MayServe() []Serving {
	gs.mu.RLock()
	defer gs.mu.RUnlock()
	now := gs.t.o.Now()
	var out []Serving
	for _, g := range gs.mu.gateways {
		if gs.mayServe(g, now) {
			out = append(out, g.serving(now))
		}
	}
	slices.SortFunc(out, func(a, b Serving) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// GatewayPresence is what is known about whether a gateway is running.
type GatewayPresence struct {
	Serving
	// Down is true if its heartbeats are overdue. It may then be dead, or only cut off from the metaserver. Left is true
	// if it has reported its stop.
	Down, Left bool
	// Sessions is the number in its last heartbeat.
	Sessions uint32
}

// All returns all gateways, sorted by id.
func (gs *Gateways) All() []GatewayPresence {
	gs.mu.RLock()
	defer gs.mu.RUnlock()
	now := gs.t.o.Now()
	var out []GatewayPresence
	for _, g := range gs.mu.gateways {
		out = append(out, GatewayPresence{
			Serving: g.serving(now), Down: !gs.mayServe(g, now), Left: g.hasLeft(gs.t.o.DownAfter), Sessions: g.said.Sessions,
		})
	}
	slices.SortFunc(out, func(a, b GatewayPresence) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// States returns the ids of all gateways, each with whether it may be serving.
func (gs *Gateways) States() map[uint64]bool {
	gs.mu.RLock()
	defer gs.mu.RUnlock()
	now := gs.t.o.Now()
	out := make(map[uint64]bool, len(gs.mu.gateways))
	for id, g := range gs.mu.gateways {
		out[id] = gs.mayServe(g, now)
	}
	return out
}

// Bind records the machine on which a gateway runs. machine is empty if it has no certificate. If the record has it
// already, Bind waits for no other change.
func (gs *Gateways) Bind(ctx context.Context, id uint64, machine string) error {
	outdated := func() *gateway {
		gs.mu.RLock()
		defer gs.mu.RUnlock()
		if g := gs.mu.gateways[id]; g != nil && g.rec.Machine != machine {
			return g
		}
		return nil
	}
	if outdated() == nil {
		return nil
	}

	return gs.t.w.Update(ctx, func(x *metastore.Tx) error {
		if g := outdated(); g != nil {
			rec := *g.rec
			rec.Machine = machine
			rec.Removing = false
			x.Put(gatewayTable, key(id), &rec)
			x.Apply(func() { g.rec = &rec })
		}
		return nil
	})
}

// mayServe reports whether a gateway is up, or may be for all that this metaserver knows yet.
func (gs *Gateways) mayServe(g *gateway, now time.Time) bool {
	return g.up || g.beat.IsZero() && gs.t.young(now)
}
