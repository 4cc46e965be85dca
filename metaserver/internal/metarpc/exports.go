package metarpc

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/exports"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// coalesce is the minimum time between two sets of exports.
const coalesce = 50 * time.Millisecond

// goneAfter is how long a gateway may be down before its portals are hidden from hosts. lookEvery is how often that is
// checked.
const goneAfter, lookEvery = time.Hour, time.Minute

// termBits is the number of bits in a revision for the number within the term.
const termBits = 28

// Exports holds the current set of exports and the gateways' confirmations.
type Exports struct {
	log  *zap.Logger
	kick chan struct{}
	// unreadable has the grants that could not be unsealed, so that each is logged once. Only Run uses it.
	unreadable map[string]bool
	// recheck names the targets whose messages depend on more than the catalog: those with redirects, or with a grant that
	// could not be unsealed. Only Run uses it.
	recheck []string
	// volumes has the records of the exported volumes, and uses counts their references to each copyset. planned counts
	// those of their moves. Only Run uses them.
	volumes       map[layout.VolumeID]*catalog.VolumeRecord
	uses, planned map[layout.CopysetID]int
	// links holds what the gateways have reported about the exported chunkservers.
	links gatewayLinks

	mu struct {
		sync.Mutex
		last *metav1.Exports
		step step          // to last
		next chan struct{} // closed when last changes
		// asked counts the requests for a new set (ask). built is the value of asked when the last build started, so
		// last includes every change made before those requests.
		asked, built uint64
		// probe is set if the next set gets a new revision even if nothing has changed.
		probe bool
		// confirmed is the revision that each gateway has confirmed.
		confirmed map[uint64]int64
		news      chan struct{} // closed when built or confirmed changes
	}
}

// step has the messages that turn the set with revision from into the last one.
type step struct {
	from  int64
	parts []*metav1.Exports
}

// NewExports returns an Exports without a set. Changed may be called from now on.
func NewExports(log *zap.Logger) *Exports {
	e := &Exports{
		log: log, kick: make(chan struct{}, 1), unreadable: map[string]bool{},
		volumes: map[layout.VolumeID]*catalog.VolumeRecord{}, uses: map[layout.CopysetID]int{}, planned: map[layout.CopysetID]int{},
	}
	e.mu.next, e.mu.news = make(chan struct{}), make(chan struct{})
	e.mu.confirmed = map[uint64]int64{}
	return e
}

// Changed requests a new set after a possible change. It does not block.
func (e *Exports) Changed() { wait.Signal(e.kick) }

// last returns the last set, or nil before the first, and a channel that is closed when the next one is built. The set
// is shared and must not be modified.
func (e *Exports) last() (*metav1.Exports, <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.last, e.mu.next
}

// parts returns the last set, and the messages that turn sent into it. sent is nil for a gateway that has no set yet.
func (e *Exports) parts(sent *metav1.Exports) (parts []*metav1.Exports, last *metav1.Exports) {
	e.mu.Lock()
	last, s := e.mu.last, e.mu.step
	e.mu.Unlock()
	if sent != nil && sent.GetRevision() == s.from {
		return s.parts, last
	}
	return revisionParts(sent, last), last
}

// revisionParts is like exports.Parts, but returns a message even if only the revision differs.
func revisionParts(old, now *metav1.Exports) []*metav1.Exports {
	parts := exports.Parts(old, now)
	if len(parts) == 0 {
		return []*metav1.Exports{exports.Changes(old, now)}
	}
	return parts
}

// Run builds sets until ctx is done.
func (e *Exports) Run(ctx context.Context, t *topology.Topology, cat *catalog.Catalog, paths *inventory.Paths) error {
	revision := t.Revision() << termBits
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-pause.C:
		}
		began := time.Now()
		e.mu.Lock()
		asked := e.mu.asked
		probe := e.mu.probe
		e.mu.probe = false
		e.mu.Unlock()
		last, _ := e.last()
		x := e.build(last, t, cat)
		addHostPaths(x, paths.Candidates())
		x.Revision = revision + 1
		parts := exports.Parts(last, x)
		if probe && len(parts) == 0 {
			parts = revisionParts(last, x)
		}
		e.links.exported(x, func(c layout.CopysetID) bool { return e.uses[c] > 0 })
		e.mu.Lock()
		if len(parts) > 0 {
			revision++
			e.mu.last = x
			e.mu.step = step{last.GetRevision(), parts}
			close(e.mu.next)
			e.mu.next = make(chan struct{})
		}
		e.mu.built = asked
		e.newsLocked()
		e.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-e.kick:
		case <-time.After(lookEvery): // gateways disappear after goneAfter without any other change
		}
		pause.Reset(max(coalesce-time.Since(began), 0))
	}
}

// build returns a complete set. It shares with last, which is nil at first, the targets and volumes that have not changed.
func (e *Exports) build(last *metav1.Exports, t *topology.Topology, cat *catalog.Catalog) *metav1.Exports {
	view := t.ViewOf()
	changes := cat.TakeExportChanges(e.recheck...)
	p := clusterview.New(view, &catalog.View{Volumes: changes.Volumes}, 0)
	now := exports.Apply(last, e.catalogChanges(p, cat, changes))
	cluster := t.Cluster()
	x := &metav1.Exports{
		ClusterId: cluster[:], LostChunkservers: layout.Numbers(p.Cluster.Salvage.Lost),
		Targets: now.GetTargets(), Volumes: now.GetVolumes(), Reservations: now.GetReservations(),
	}
	for _, c := range p.Cluster.Copysets {
		if e.uses[c.Record.ID] > 0 || e.planned[c.Record.ID] > 0 {
			x.Copysets = append(x.Copysets, copysetMessage(c))
		}
	}
	for _, s := range p.Cluster.Chunkservers {
		x.Chunkservers = append(x.Chunkservers, &metav1.ChunkserverAddress{Id: uint64(s.ID), Address: s.Address})
	}
	for _, g := range p.Cluster.Gateways {
		if !g.Announced() { // no other gateway may report it to a host, as a portal or as a target port group
			continue
		}
		m := clusterview.Gateway(g)
		m.LastHeartbeatUnixMs = 0
		m.Sessions = 0
		m.ClockSkewMs = 0
		m.DownPortals = nil
		m.Up = g.MayServe && !g.CutOff && !g.NoLink // do not report gateways as down just because this metaserver has just become active
		m.Avoided = g.Avoided || g.NoLink           // a gateway reports itself as up, but has to agree with the others on the preferred one
		if !g.MayServe && min(p.Cluster.Now.Sub(g.Last), p.Cluster.Age) > goneAfter {
			m.Portals = nil
		}
		x.Gateways = append(x.Gateways, m)
	}
	return x
}

// catalogChanges returns the difference between the last set and the current targets, volumes and reservations.
func (e *Exports) catalogChanges(p *clusterview.View, cat *catalog.Catalog, c *catalog.ExportChanges) *metav1.Exports {
	ids := layout.Numbers(c.VolumeIDs)
	x := &metav1.Exports{Gone: &metav1.ExportsGone{Targets: c.TargetNames, Volumes: ids, Reservations: ids}}
	e.recheck = nil
	for _, t := range c.Targets {
		m := e.target(p, cat, t)
		x.Targets = append(x.Targets, m)
		if len(t.Redirects) > 0 || len(m.GetInitiators()) < len(t.ActiveGrants()) {
			e.recheck = append(e.recheck, t.IQN)
		}
	}
	for _, id := range c.VolumeIDs {
		if old := e.volumes[id]; old != nil {
			e.countUses(old, -1)
			delete(e.volumes, id)
		}
	}
	for _, v := range c.Volumes {
		e.volumes[v.ID] = v
		e.countUses(v, 1)
		m := clusterview.Exported(v)
		if status := c.Fills[v.ID]; status != nil && m.GetFill() != nil {
			m.Fill.Workers = status.Workers
		}
		x.Volumes = append(x.Volumes, m)
	}
	for _, r := range c.Reservations {
		x.Reservations = append(x.Reservations, reservations(r))
	}
	return x
}

// countUses adds n to the uses of a volume's copysets, and to those that its move plans.
func (e *Exports) countUses(v *catalog.VolumeRecord, n int) {
	for _, r := range v.Ranges {
		for _, c := range r.Copysets {
			e.uses[c] += n
		}
	}
	for _, c := range v.Move.Copysets {
		e.planned[c] += n
	}
}

// copysetMessage converts a copyset to the message for gateways, with its members and leader.
func copysetMessage(c topology.Copyset) *metav1.Copyset {
	out := &metav1.Copyset{
		Id: uint64(c.Record.ID), Pool: c.Record.Pool, ConfVersion: c.Record.ConfVersion, Leader: uint64(c.LeaderOn),
	}
	for _, m := range c.Record.Peers {
		out.Peers = append(out.Peers, &metav1.Peer{Id: uint64(m.ID), Chunkserver: uint64(m.Chunkserver), Role: clusterview.Role(m.Role)})
	}
	return out
}

// target converts a target to its message, with secrets. An entry whose secrets cannot be unsealed is omitted, because
// without them any host with that name could log in.
func (e *Exports) target(p *clusterview.View, cat *catalog.Catalog, t *catalog.TargetRecord) *metav1.Target {
	out := &metav1.Target{Iqn: t.IQN, CreatedUnixMs: t.CreatedUnixMs, Luns: p.LUNs(t), Redirects: clusterview.Redirects(t)}
	out.Redirects = slices.DeleteFunc(out.Redirects, func(r *metav1.Redirect) bool { // stored while the gateway was announced
		return clusterview.UnannouncedAt(p.Cluster.Gateways, r.GetAddress()) != ""
	})
	for _, g := range t.ActiveGrants() {
		o, err := cat.Targets.OpenGrant(t.IQN, g)
		at := t.IQN + " " + g.Name
		if err != nil {
			if !e.unreadable[at] {
				e.log.Error("an initiator is not exported because its secret cannot be unsealed",
					zap.String("target", t.IQN), zap.String("initiator", g.Name), zap.Error(err))
			}
			e.unreadable[at] = true
			continue
		}
		out.Initiators = append(out.Initiators, &metav1.Initiator{
			Name: o.Name, ChapUser: o.ChapUser, ChapSecret: o.ChapSecret, MutualUser: o.MutualUser, MutualSecret: o.MutualSecret,
			ChapOldSecret: o.ChapOldSecret, Binding: o.Binding.Number,
		})
	}
	return out
}
