package placement

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Limits bound the concurrent operations.
type Limits struct {
	// RecoverAfter is how long a chunkserver may be down before its replicas are rebuilt elsewhere. Zero means never.
	RecoverAfter time.Duration
	// Operations bounds the concurrent operations in the cluster. Zero means one for each chunkserver that is up, and at
	// least operationsMin.
	Operations int
	// PerServer bounds the concurrent operations that copy from or to one chunkserver. It is at least 1. The source of
	// a copy is the copyset's leader.
	PerServer int
	// Balance enables rebalancing.
	Balance bool
}

// operationsMin is the lowest automatic limit of concurrent operations.
const operationsMin = 8

// awayMax is how long the new peer's chunkserver may be down before the replacement is aborted. Waiting blocks all
// other replacements in the copyset, whereas aborting only loses the copied data.
const awayMax = time.Minute

// missesMax bounds the searches for a destination that may fail in one plan because the destinations are busy. The
// remaining repairs are less urgent, and wait for the next plan.
const missesMax = 256

// Decision starts or aborts an operation.
type Decision struct {
	Copyset layout.CopysetID
	// Abort aborts the running operation, for the reason in Why. The other fields then describe the next replacement,
	// and are zero if none follows.
	Abort bool
	Kind  string
	// OldPeer is 0 if a replica is added, and NewChunkserver is 0 if one is removed.
	OldPeer        layout.PeerID
	NewChunkserver layout.ChunkserverID
	Why            string
}

// Begin returns the record after a decision. peer is the id of the new peer, or 0 if the decision has none. A running
// operation is aborted.
func (r *Copyset) Begin(d Decision, peer layout.PeerID, nowUnixMs int64) *Copyset {
	next := *r
	next.Op = nil
	if d.Kind != "" {
		old, member := r.Peer(d.OldPeer)
		if !member && d.OldPeer != 0 {
			old.Chunkserver = r.Op.OldChunkserver
		}
		next.Op = &Operation{
			Kind: d.Kind, OldPeer: d.OldPeer, OldChunkserver: old.Chunkserver, NewPeer: peer, NewChunkserver: d.NewChunkserver, StartedUnixMs: nowUnixMs,
		}
	}
	if r.Op != nil {
		next.Op = r.Op.GiveUp(d.Why, next.Op)
	}
	return &next
}

// Plan is the result of PlanReplacements.
type Plan struct {
	Decisions []Decision
	// Balancing is the next value of Cluster.Balancing. It must be stored before the decisions.
	Balancing map[string]bool
	// Moving has the pools in which replicas are moving or may be about to. They get no new copysets, so that new disks
	// receive existing data first.
	Moving map[string]bool
	// Awaited has the pools in which a repair waits for the takeover of a dormant pair.
	Awaited []string
}

// PlanReplacements returns the operations to start or abort now, within the limits: first the repairs of Violations,
// then rebalancing.
func PlanReplacements(c *Cluster) Plan {
	p := newPlanner(c)
	p.repair()
	plan := Plan{Balancing: map[string]bool{}, Moving: map[string]bool{}}
	for _, name := range slices.Sorted(maps.Keys(p.pools)) {
		pool := p.pools[name]
		b := p.newBalancer(pool)
		pending := b.plan(true)
		// Rebalancing ends at its goal, or when no move helps although every copyset could move.
		waits := pool.unsure || pool.queued || pool.moves > 0
		hindered := b.active && pool.hindered
		continues := c.Balancing[name] && (waits || hindered)
		if (b.active && pending) || continues {
			plan.Balancing[name] = true
		}
		if pending || pool.repairing || c.Limits.Balance && pool.unsure {
			plan.Moving[name] = true
		}
	}
	plan.Decisions, plan.Awaited = p.out, p.awaited
	return plan
}

type planner struct {
	*loads
	// limit bounds loads.running.
	limit   int
	out     []Decision
	awaited []string
}

func newPlanner(c *Cluster) *planner {
	p := &planner{loads: newLoads(c), limit: c.Limits.Operations}
	if p.limit == 0 {
		for _, s := range c.Servers {
			if s.Up {
				p.limit++
			}
		}
		p.limit = max(p.limit, operationsMin)
	}
	return p
}

// repair aborts the operations that are stuck, and starts repairs.
func (p *planner) repair() {
	repairs := p.repairs()
	for _, pool := range p.pools {
		pool.setTargets()
	}
	for _, s := range p.sets {
		if why := p.stuck(s); why != "" {
			p.giveUp(s, why)
		}
	}
	misses := 0
	rebuilding := map[*poolLoad]bool{} // a rebuild waits for the limits, so nothing less urgent may take its turn
	for _, r := range repairs {
		s := r.set
		if (r.Blocker == Unblocked || r.Blocker == ReplicasBehind) && s.Dormant() {
			p.awaited = append(p.awaited, r.Pool)
			s.busy = true
		}
		if r.Blocker == ReplicasBehind && r.kind == KindRemove {
			s.busy = true // the other repairs count on the removal
		}
		if r.Blocker != Unblocked || s.busy {
			continue
		}
		s.busy = true
		switch {
		case p.small(s, r.kind):
			if p.startSmall(s) {
				continue
			}
		case p.running >= p.limit:
		case r.kind == KindRemove:
			p.start(s, r.kind, r.Peer, nil)
			continue
		case misses < missesMax && p.idle(s.leader) && (r.Rule == RuleReplicas || !rebuilding[s.pool]):
			if to := p.destination(r); to != nil {
				p.start(s, r.kind, r.Peer, to)
				continue
			}
			misses++
		}
		s.pool.queued = true
		rebuilding[s.pool] = rebuilding[s.pool] || r.Rule == RuleReplicas
	}
}

// idle reports whether another copy may start from or to a disk.
func (p *planner) idle(d *diskLoad) bool { return d != nil && d.copies < p.c.Limits.PerServer }

// start decides on an operation, and adds it to the loads.
func (p *planner) start(s *setLoad, kind string, old layout.PeerID, to *diskLoad) {
	d := Decision{Copyset: s.Record.ID, Kind: kind, OldPeer: old}
	for _, v := range s.voters {
		if v.ID == old && v.disk != nil {
			v.disk.gain(s, -1)
		}
	}
	if to != nil {
		d.NewChunkserver = to.ID
		to.gain(s, 1)
		s.copyTo(to, s.needsOn(to))
	}
	s.busy = true
	p.running++
	p.out = append(p.out, d)
}

// destination returns the disk that a repair copies to now, or nil if it should wait for a better one that is busy.
// Data that goes to a disk that is too full would have to move again. A rebuild accepts some of that to be spread over
// many disks, and any amount if only one replica is left.
func (p *planner) destination(r *repair) *diskLoad {
	s := r.set
	best := s.best(r.Peer)
	if best == nil {
		from := p.disks[r.Chunkserver]
		if r.Rule == RuleReplicas && p.idle(from) && s.fitsInPlace(from) && s.spare(r.Peer) {
			return from
		}
		return nil
	}
	if p.idle(best) {
		return best
	}
	bytes := float64(s.Taken())
	most := best.fullness(bytes, 1) + stopSpread
	return s.emptiest(r.Peer, func(d *diskLoad) bool {
		if d.stalled && !best.stalled {
			return false
		}
		needlessMaintenance := d.Maintenance && !best.Maintenance
		needlessSpare := d.Spare && (!best.Spare || d.Zone != best.Zone)
		if !p.idle(d) || needlessMaintenance || needlessSpare {
			return false
		}
		if d.fullness(bytes, 1) <= most {
			return true
		}
		lastReplica := s.live == 1 && r.kind == KindRecover
		return r.Rule == RuleReplicas && (lastReplica || d.deviation()+bytes/d.size() <= stopSpread/2)
	})
}

// best returns the least full disk that can take over from peer old, or nil. It is one with a stalled copy, or else a
// spare one, only if no other can. One in maintenance is the last resort.
func (s *setLoad) best(old layout.PeerID) *diskLoad {
	if d := s.emptiest(old, func(d *diskLoad) bool { return !d.Spare && !d.Maintenance && !d.stalled }); d != nil {
		return d
	}
	if d := s.emptiest(old, func(d *diskLoad) bool { return !d.Spare && !d.Maintenance }); d != nil {
		return d
	}
	if d := s.emptiest(old, func(d *diskLoad) bool { return d.Spare && !d.Maintenance }); d != nil {
		return d
	}
	return s.emptiest(old, func(d *diskLoad) bool { return d.Maintenance })
}

// rebuilds reports whether replacing peer old, which may be 0, restores a replica that does not work.
func (s *setLoad) rebuilds(old layout.PeerID) bool {
	return old != 0 && !slices.ContainsFunc(s.voters, func(v voter) bool { return v.ID == old && v.live && v.disk.DiskError == "" })
}

// emptiest returns the least full of the wanted disks that can take over from peer old, which may be 0, or nil if there
// is none. It is never the disk of old.
func (s *setLoad) emptiest(old layout.PeerID, wanted func(*diskLoad) bool) *diskLoad {
	var best *diskLoad
	least := math.Inf(1)
	for _, d := range s.pool.disks {
		if f := d.fullness(float64(s.Taken()), 1); f < least && wanted(d) && s.accepts(d, old) {
			best, least = d, f
		}
	}
	return best
}

// accepts reports whether a disk of the pool can take over from peer old, which is on another disk or 0.
func (s *setLoad) accepts(d *diskLoad, old layout.PeerID) bool {
	for _, v := range s.voters {
		if v.disk == d || v.ID != old && v.disk != nil && v.disk.Zone == d.Zone {
			return false
		}
	}
	fits := d.healthy() && holds(d.free(s.fillLimit(old)), s.CopysetState) && !s.occupied(d.ID, old)
	return fits && (!d.Maintenance || s.rebuilds(old))
}

// fitsInPlace reports whether the copyset's replica on a disk, which may be nil, can be replaced on that disk.
func (s *setLoad) fitsInPlace(d *diskLoad) bool {
	if d == nil || d.pool != s.pool || !d.healthy() {
		return false
	}
	_, ok := d.inPlace(s.CopysetState, 0)
	return ok
}

// choose returns the best disk to take over from a peer, whatever the limits. The peer's own disk is the last resort.
func (l *loads) choose(s *setLoad, old Peer) *diskLoad {
	if to := s.best(old.ID); to != nil {
		return to
	}
	if from := l.disks[old.Chunkserver]; s.fitsInPlace(from) {
		return from
	}
	return nil
}

// stuck returns the reason why a copyset's operation cannot continue, or "" if it has none, or it can or soon may.
func (l *loads) stuck(s *setLoad) string {
	op := s.Record.Op
	if op == nil || op.Abort || s.Record.votes(op.NewPeer) {
		return ""
	}
	want := l.c.Pools[s.pool.name].Replicas
	otherUnavailable := slices.ContainsFunc(s.voters, func(v voter) bool { return !v.live && v.ID != op.OldPeer })
	switch {
	case op.OldPeer == 0 && want != 0 && want <= len(s.voters), op.NewPeer == 0 && want >= len(s.voters):
		return "the pool's number of replicas has changed"
	case op.NewPeer == 0 && otherUnavailable && s.works(op.OldChunkserver, op.OldPeer):
		return "another replica is unavailable"
	case op.NewPeer == 0:
		return ""
	case s.Stalled() && otherUnavailable && s.works(op.OldChunkserver, op.OldPeer):
		return "it makes no progress, and another replica is unavailable"
	}
	if why := l.unfit(s, op); why != "" {
		return fmt.Sprintf("chunkserver %d, the destination of the new peer, %s", op.NewChunkserver, why)
	}
	return ""
}

// unfit returns what is wrong with the destination of an operation, or "".
func (l *loads) unfit(s *setLoad, op *Operation) string {
	d := l.disks[op.NewChunkserver]
	switch {
	case d == nil:
		return "is unknown"
	case d.Successor != 0:
		return "has lost its data"
	case d.Draining:
		return "is being drained"
	case !d.Up && d.Down >= awayMax:
		return "is down"
	case d.DiskError != "":
		return "has a failed disk"
	case d.pool != s.pool:
		return "has moved to another pool"
	case !op.Same() && s.zones().taken(d.Zone, op.OldPeer):
		return "is in the zone of another peer"
	case !op.Same() && s.occupied(op.NewChunkserver, op.OldPeer):
		return "has a former replica that may still be needed"
	case s.failsGrowth(Peer{ID: op.NewPeer, Chunkserver: op.NewChunkserver}):
		return "failed just before its promotion"
	case op.NewSeen && s.newLost(op):
		return "lost the replica before it caught up"
	}
	return ""
}

// giveUp aborts an operation. If an old peer has already left, another replacement must follow, so the current one is
// kept until a chunkserver can take the new peer.
func (p *planner) giveUp(s *setLoad, why string) {
	op := s.Record.Op
	d := Decision{Copyset: s.Record.ID, Abort: true, Why: why}
	if _, stays := s.Record.Peer(op.OldPeer); !stays && op.OldPeer != 0 {
		to := p.choose(s, Peer{ID: op.OldPeer, Chunkserver: op.OldChunkserver})
		if to == nil {
			return
		}
		to.gain(s, 1)
		s.copyTo(to, s.needsOn(to))
		d.Kind = op.Kind
		d.OldPeer = op.OldPeer
		d.NewChunkserver = to.ID
	}
	p.out = append(p.out, d)
}

// Stuck reports whether an administrator may override a running replacement: its new peer is not a voter yet, and it
// has stalled or its chunkserver would not be chosen now. A rebuild may fill that chunkserver.
func Stuck(c *Cluster, s *CopysetState) bool {
	op := s.Record.Op
	srv := c.Servers[op.NewChunkserver]
	joining := op.NewPeer != 0 && !s.Record.votes(op.NewPeer)
	old, _ := s.Record.Peer(op.OldPeer)
	rebuild := op.Kind == KindRecover || op.OldPeer != 0 && !s.live(c, old)
	unusable := srv == nil || !srv.healthy() || srv.Maintenance || !rebuild && srv.Reaches(JobShare)
	return joining && (op.Abort || s.Stalled() || unusable)
}
