package placement

import (
	"cmp"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Rule is a placement rule of a pool.
type Rule uint8

// The rules, in order of priority.
const (
	// RuleReplicas: a copyset has as many working replicas as its pool wants.
	RuleReplicas Rule = iota + 1
	// RuleZones: its replicas are in different zones.
	RuleZones
	// RulePool: they are on chunkservers of its pool.
	RulePool
	// RuleDrain: none is on a draining chunkserver.
	RuleDrain
	// RuleSurplus: it has no more replicas than its pool wants.
	RuleSurplus
)

func (r Rule) String() string {
	return [...]string{"none", "replicas", "zones", "pool", "drain", "surplus"}[r]
}

// Blocker is the reason why the scheduler does not repair a violation now.
type Blocker uint8

// The blockers.
const (
	// Unblocked: the repair is running, or waits only for other operations.
	Unblocked Blocker = iota
	// NoQuorum: the membership cannot change.
	NoQuorum
	// NoZone: the pool has no healthy chunkserver in a zone that the other replicas do not use.
	NoZone
	// NoSpace: it has one, but the replica would take it above Violation.Limit after the repairs that come first.
	NoSpace
	// NotExplicit: no administrator has chosen the pool's number of replicas, so none is removed.
	NotExplicit
	// Waiting: the replica is unavailable, but does not count as lost yet. It could be rebuilt.
	Waiting
	// RecoveryOff: the replica's chunkserver is down, and Limits.RecoverAfter is 0. It could be rebuilt.
	RecoveryOff
	// ReplicasBehind: the other replicas must first be up to date.
	ReplicasBehind
	// InMaintenance: only a chunkserver in maintenance could take the replica, and the repair is no rebuild.
	InMaintenance
)

func (b Blocker) String() string {
	return [...]string{
		"unblocked", "no-quorum", "no-zone", "no-space", "not-explicit", "waiting", "recovery-off", "replicas-behind", "in-maintenance",
	}[b]
}

// Violation is a replica that breaks a rule, or is missing.
type Violation struct {
	Copyset layout.CopysetID
	Pool    string
	Rule    Rule
	// Peer and Chunkserver identify the replica that has to go. They are 0 if the copyset just has too few members.
	Peer        layout.PeerID
	Chunkserver layout.ChunkserverID
	Blocker     Blocker
	// Running is true if an operation is repairing the violation.
	Running bool
	// Bytes is the amount that remains to be copied.
	Bytes uint64
	// Taken is the space that the replica needs, and Limit the percentage of a disk that it may fill.
	Taken, Limit uint64
}

// Violations returns the violations of all founded copysets, the most urgent first. PlanReplacements works from the same
// list, and starts exactly the repairs that are Unblocked, as the limits allow. A replica is listed once, under the first
// rule that it breaks.
func Violations(c *Cluster) []Violation {
	var out []Violation
	for _, r := range newLoads(c).repairs() {
		out = append(out, r.Violation)
	}
	return out
}

// repair is a violation with the operation that ends it.
type repair struct {
	Violation
	set  *setLoad
	kind string
	// rank orders the repairs: by rule, then by the number of live replicas. It never falls within a copyset.
	rank int
	// zones has the zones of the copyset's voters after the repairs that were examined so far. Its repairs share it.
	zones *zoneList
}

// zoneList has the zone of each voter of a copyset.
type zoneList []peerZone

type peerZone struct {
	peer layout.PeerID
	zone string
}

func (s *setLoad) zones() zoneList {
	out := make(zoneList, 0, len(s.voters)+1)
	for _, v := range s.voters {
		if v.disk != nil {
			out = append(out, peerZone{v.ID, v.disk.Zone})
		}
	}
	return out
}

// on reports whether the copyset has a voter on a disk.
func (s *setLoad) on(d *diskLoad) bool {
	return slices.ContainsFunc(s.voters, func(v voter) bool { return v.disk == d })
}

// taken reports whether a voter other than old is in a zone.
func (l zoneList) taken(zone string, old layout.PeerID) bool {
	return slices.ContainsFunc(l, func(z peerZone) bool { return z.zone == zone && (old == 0 || z.peer != old) })
}

// replace removes old, unless it is 0, and adds a voter on a disk, unless that is nil.
func (l *zoneList) replace(old layout.PeerID, to *diskLoad) {
	*l = slices.DeleteFunc(*l, func(z peerZone) bool { return old != 0 && z.peer == old })
	if to != nil {
		*l = append(*l, peerZone{zone: to.Zone})
	}
}

// ranksPerRule exceeds any number of replicas. rankWaiting is the rank of replicas that may still come back.
const (
	ranksPerRule = 100
	rankWaiting  = ranksPerRule * (int(RuleSurplus) + 1)
)

// repairs returns the repairs in order of priority, each with its blocker.
func (l *loads) repairs() []*repair {
	a := &audit{loads: l, spaces: map[spaceKey]*ranking[*diskLoad]{}}
	var suspects []*setLoad
	for _, s := range l.sets {
		if !s.Record.Founded || a.obeys(s) {
			continue
		}
		suspects = append(suspects, s)
		// Either of two replicas in one zone may leave. Counting half of each spares a disk that has many of them.
		for i, v := range s.voters {
			if !s.busy && (shares(v, s.voters[:i]) || shares(v, s.voters[i+1:])) {
				v.disk.surplusBytes += float64(s.Taken()) / 2
			}
		}
	}
	var all []*repair
	for _, s := range suspects {
		all = append(all, a.examine(s)...)
	}
	slices.SortStableFunc(all, func(x, y *repair) int { return cmp.Compare(x.rank, y.rank) })
	for _, r := range all {
		r.Blocker = a.blocker(r)
		if r.Blocker == NoSpace && r.Limit == rebuildShare && r.kind != "" {
			r.set.pool.starved = true
		}
		if r.Blocker != Unblocked {
			continue
		}
		if !r.set.Stalled() {
			r.set.pool.repairing = true
		}
		if from := l.disks[r.Chunkserver]; !r.Running && (from == nil || !from.member()) && r.Rule != RuleSurplus {
			r.set.pool.missing += float64(r.Taken)
		}
	}
	return all
}

// audit is the state of loads.repairs.
type audit struct {
	*loads
	// spaces ranks the healthy disks of each pool by the space that is left.
	spaces map[spaceKey]*ranking[*diskLoad]
}

// spaceKey is a pool, and the percentage to which its disks may be filled.
type spaceKey struct {
	pool  *poolLoad
	limit uint64
}

// obeys reports whether a copyset certainly follows all rules. It is the fast path.
func (a *audit) obeys(s *setLoad) bool {
	want := a.c.Pools[s.pool.name].Replicas
	if s.live < len(s.voters) || s.busy || want != 0 && want != len(s.voters) {
		return false
	}
	for i, v := range s.voters {
		if v.disk.pool != s.pool || v.disk.Draining || v.disk.DiskError != "" || shares(v, s.voters[i+1:]) {
			return false
		}
	}
	return true
}

// shares reports whether one of the others is in the zone of v.
func shares(v voter, others []voter) bool {
	return v.disk != nil && slices.ContainsFunc(others, func(o voter) bool { return o.disk != nil && o.disk.Zone == v.disk.Zone })
}

// examine returns the repairs of one copyset, in the order in which they have to happen.
func (a *audit) examine(s *setLoad) []*repair {
	zones := s.zones()
	voters := slices.Clone(s.voters)
	op := a.progressing(s)
	if op != nil {
		if s.Record.votes(op.NewPeer) && op.OldPeer != 0 { // only the old peer is left to remove
			// The copyset depends on both until then, so one that has failed is listed.
			spare := op.NewPeer
			if !s.works(op.NewChunkserver, op.NewPeer) {
				spare = op.OldPeer
			}
			voters = slices.DeleteFunc(voters, func(v voter) bool { return v.ID == spare })
		}
		zones.replace(op.OldPeer, a.disks[op.NewChunkserver])
	}
	var out []*repair
	add := func(rule Rule, kind string, p Peer, rank int) {
		r := &repair{set: s, kind: kind, rank: rank, zones: &zones}
		r.Violation = Violation{Copyset: s.Record.ID, Pool: s.pool.name, Rule: rule, Peer: p.ID, Chunkserver: p.Chunkserver}
		r.Taken, r.Limit = s.Taken(), s.fillLimit(p.ID)
		if op != nil && op.OldPeer == p.ID {
			r.Bytes = s.remaining(op)
			r.Running = true
			op = nil
		} else if rule != RuleSurplus {
			r.Bytes = s.Bytes
		}
		out = append(out, r)
	}
	urgency := func() int { return ranksPerRule*int(RuleReplicas) + s.live + len(out) }
	have := len(voters)
	if last := s.Record.Op; s.Record.Lacks() && last.OldPeer != 0 && !s.includes(last.OldPeer) {
		have++
		add(RuleReplicas, KindRecover, Peer{ID: last.OldPeer, Chunkserver: last.OldChunkserver}, urgency())
	}
	pool := a.c.Pools[s.pool.name]
	want := cmp.Or(pool.Replicas, have)
	for ; have > want && len(voters) > 1; have-- {
		v := a.order(s, voters)[0]
		add(RuleSurplus, KindRemove, v.Peer, ranksPerRule*int(RuleSurplus))
		if !pool.Explicit {
			break // the replica stays, so the other rules apply to it
		}
		voters = voters[1:]
		if v.disk != nil && !out[len(out)-1].Running {
			v.disk.surplusBytes += float64(s.Taken())
			v.disk.surplus++
		}
	}
	removals := len(out)
	for i, v := range a.order(s, voters) {
		switch rule, kind := misplaced(s, v, voters[i+1:]); {
		case a.whyGone(s, v) != notGone:
			add(RuleReplicas, KindRecover, v.Peer, urgency())
		case !v.live && rule != 0:
			add(RuleReplicas, kind, v.Peer, urgency())
		case !v.live:
			add(RuleReplicas, "", v.Peer, rankWaiting)
		case rule != 0:
			add(rule, kind, v.Peer, ranksPerRule*int(rule))
		}
	}
	for ; have < want; have++ {
		add(RuleReplicas, KindAdd, Peer{}, urgency())
	}
	// A removal needs no space and may free a zone, so it comes first, as urgently as the repair that waits for it.
	slices.SortStableFunc(out[removals:], func(x, y *repair) int { return cmp.Compare(x.rank, y.rank) })
	for i := min(removals, len(out)-1); i > 0; i-- {
		out[i-1].rank = min(out[i-1].rank, out[i].rank)
	}
	return out
}

// progressing returns the copyset's operation, or nil if it has none that can complete.
func (a *audit) progressing(s *setLoad) *Operation {
	if s.Record.Op == nil || s.Record.Op.Last().Abort || a.stuck(s) != "" {
		return nil
	}
	return s.Record.Op.Last()
}

// misplaced returns the first rule that a voter breaks by its location, and the kind of operation that moves it. Of two
// voters in one zone, the earlier one moves.
func misplaced(s *setLoad, v voter, later []voter) (Rule, string) {
	switch {
	case v.disk == nil:
	case shares(v, later):
		return RuleZones, KindZone
	case v.disk.pool != s.pool:
		return RulePool, KindPool
	case v.disk.Draining:
		return RuleDrain, KindDrain
	}
	return 0, ""
}

// order sorts voters in place so that the one that the copyset would miss least comes first, and returns them.
func (a *audit) order(s *setLoad, voters []voter) []voter {
	type ranked struct {
		voter
		class    int
		fullness float64
	}
	all := make([]ranked, 0, 8)
	for i, v := range voters {
		r := ranked{voter: v}
		switch op := s.Record.Op; {
		case op != nil && !op.Last().Abort && op.Last().OldPeer == v.ID:
			r.class = 5
		case a.whyGone(s, v) != notGone:
			r.class = 4
		case !v.live:
			r.class = 3
		case v.disk.pool != s.pool || v.disk.Draining:
			r.class = 2
		case shares(v, voters[:i]) || shares(v, voters[i+1:]):
			r.class = 1
		}
		if v.disk != nil {
			r.fullness = v.disk.fullness(-v.disk.surplusBytes, -v.disk.surplus)
		}
		all = append(all, r)
	}
	slices.SortStableFunc(all, func(x, y ranked) int {
		return cmp.Or(cmp.Compare(y.class, x.class), cmp.Compare(y.fullness, x.fullness))
	})
	for i, r := range all {
		voters[i] = r.voter
	}
	return voters
}

// blocker returns what prevents a repair. If nothing does, it reserves the space.
func (a *audit) blocker(r *repair) Blocker {
	s := r.set
	switch {
	case r.kind == KindRemove && !r.Running && !a.c.Pools[r.Pool].Explicit:
		return NotExplicit
	case !s.changeable(r.kind == KindRecover):
		return NoQuorum
	case r.Running:
		return Unblocked
	case r.kind == KindRemove && !s.busy && !s.expendable(r.Peer) && len(*r.zones) == len(s.voters):
		return ReplicasBehind
	case r.kind == KindRemove:
		r.zones.replace(r.Peer, nil)
		return Unblocked
	}
	why := a.reserve(r)
	switch from := a.disks[r.Chunkserver]; {
	case why != Unblocked || r.kind != "":
		return why
	case !from.Up && a.c.Limits.RecoverAfter == 0:
		return RecoveryOff
	}
	return Waiting
}

// changeable reports whether the copyset can commit a change of its membership. To replace a lost replica, a healthy
// leader is enough if a majority is running, because a replica that is stuck still votes.
func (s *setLoad) changeable(lost bool) bool {
	leaderWorks := s.Leader != nil && s.Leader.Error == ""
	running := 0
	for _, v := range s.voters {
		if v.live || (lost && leaderWorks && v.Role == Voter && s.has(v.Chunkserver, v.ID)) {
			running++
		}
	}
	return s.Leader != nil && running > s.Record.voters()/2 && !s.Diverged() || s.Dormant()
}

// reserve takes the space for a repair from the eligible disk that has the most, or returns why there is none.
func (a *audit) reserve(r *repair) Blocker {
	s := r.set
	why := NoZone
	spaces := a.space(s.pool, r.Limit)
	for _, z := range spaces.zones {
		if r.zones.taken(z.name, r.Peer) {
			continue
		}
		if why == NoSpace && !holds(z.items[0].left(r.Limit), s.CopysetState) {
			break // the other zones have even less
		}
		for _, d := range z.items {
			if s.on(d) {
				continue
			}
			if !holds(d.left(r.Limit), s.CopysetState) {
				why = max(why, NoSpace)
				break
			}
			if s.occupied(d.ID, r.Peer) {
				why = ReplicasBehind
				continue
			}
			if d.Maintenance && !s.rebuilds(r.Peer) {
				why = InMaintenance
				continue
			}
			a.take(r, d, int64(s.Taken()))
			return Unblocked
		}
	}
	if d := a.vacating(r); d != nil {
		if d.left(r.Limit) >= 0 { // that includes the replica which leaves
			a.take(r, d, 0)
			return Unblocked
		}
		why = max(why, NoSpace)
	}
	d := a.disks[r.Chunkserver]
	if r.Rule != RuleReplicas || d == nil || d.pool != s.pool || !d.healthy() {
		return why
	}
	growth, ok := d.inPlace(s.CopysetState, d.reserved)
	switch {
	case !ok:
		return NoSpace
	case s.Record.votes(r.Peer) && !s.spare(r.Peer):
		return ReplicasBehind
	}
	a.take(r, d, growth)
	return Unblocked
}

// vacating returns the disk that the copyset's operation is leaving, if the replica of a repair may go there afterwards.
func (a *audit) vacating(r *repair) *diskLoad {
	s := r.set
	op := a.progressing(s)
	if op == nil || op.OldPeer == r.Peer {
		return nil
	}
	d := a.disks[op.OldChunkserver]
	if d == nil || !s.on(d) || d.pool != s.pool || !d.healthy() || d.Maintenance || r.zones.taken(d.Zone, r.Peer) {
		return nil
	}
	return d
}

// left returns the free space below a percentage of the disk, after the repairs that were examined so far.
func (d *diskLoad) left(percent uint64) int64 { return d.free(percent) - d.reserved }

func (a *audit) take(r *repair, d *diskLoad, bytes int64) {
	jobs, rebuilds := a.space(d.pool, JobShare), a.space(d.pool, rebuildShare)
	jobs.remove(d)
	rebuilds.remove(d)
	d.reserved += bytes
	jobs.add(d)
	rebuilds.add(d)
	r.zones.replace(r.Peer, d)
}

func (a *audit) space(p *poolLoad, limit uint64) *ranking[*diskLoad] {
	key := spaceKey{p, limit}
	if a.spaces[key] == nil {
		a.spaces[key] = rankDisks(func(d *diskLoad) float64 { return -float64(d.left(limit)) })
		for _, d := range p.disks {
			if d.healthy() {
				a.spaces[key].add(d)
			}
		}
	}
	return a.spaces[key]
}

// inPlace reports whether the disk can hold a new replica of a copyset instead of the one that it has, besides reserved
// bytes, and how much more space that takes. The old replica is deleted first, and the disk already counts what is owed.
func (d *diskLoad) inPlace(s *CopysetState, reserved int64) (growth int64, ok bool) {
	switch rep := s.Reports[d.ID]; {
	case rep == nil:
		growth = int64(s.Bytes)
	case rep.OutOfSpace:
		growth = max(int64(s.Bytes)-int64(rep.Bytes), 0)
	}
	return growth, growth <= max(d.free(rebuildShare)-reserved, 0)
}
