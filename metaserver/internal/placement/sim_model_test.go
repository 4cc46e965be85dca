package placement

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	tebibyte = 1 << 40
	// simRound is the simulated time of one plan, and simRate the bytes that one copy transfers in it.
	simRound = 20 * time.Second
	simRate  = tebibyte / 100
	// simFreeRounds is the number of rounds for which a deleted replica still takes space.
	simFreeRounds = 3
)

// sim runs the scheduler against a model of the chunkservers, which execute its orders. It checks the rules at every
// change of a membership.
type sim struct {
	t   testing.TB
	rnd *rand.Rand
	c   *Cluster
	// perServer is CopysetTargets.PerServer.
	perServer int
	// steps is the number of steps that an operation takes in one round, apart from copying.
	steps    int
	sets     []*simSet
	disks    map[layout.ChunkserverID]*simDisk
	nextPeer layout.PeerID

	simCounters
}

// simCounters are the statistics of one call of settle.
type simCounters struct {
	rounds, moves, parallel int
	copied                  float64
	// cpu is the time of all plans, and slowest that of the longest.
	cpu, slowest time.Duration
	// left has the disks from which rebalancing has moved a copyset.
	left             map[[2]uint64]bool
	returns          int
	sources, targets map[layout.ChunkserverID]bool
}

type simDisk struct {
	*Server
	stored, owed uint64
	freeing      [simFreeRounds]uint64
}

func (d *simDisk) used() uint64 {
	n := d.stored
	for _, f := range d.freeing {
		n += f
	}
	return n
}

// simSet is a raft group.
type simSet struct {
	*CopysetState
	members  []Member
	version  uint64
	leader   layout.PeerID
	replicas map[layout.ChunkserverID]*simReplica
	// limit is the percentage of a disk that the running copy may fill.
	limit uint64
}

type simReplica struct {
	peer  layout.PeerID
	bytes uint64
	// current is true once the replica has all data.
	current bool
}

func newSim(t testing.TB, seed uint64, replicas, perServer int) *sim {
	s := &sim{t: t, rnd: rand.New(rand.NewPCG(seed, 1)), perServer: perServer, steps: 4, disks: map[layout.ChunkserverID]*simDisk{}}
	s.c = &Cluster{
		Servers: map[layout.ChunkserverID]*Server{},
		Limits:  Limits{RecoverAfter: time.Minute, PerServer: 2, Balance: true},
	}
	s.setReplicas(replicas)
	s.resetCounters()
	return s
}

func (s *sim) resetCounters() {
	s.simCounters = simCounters{left: map[[2]uint64]bool{}, sources: map[layout.ChunkserverID]bool{}, targets: map[layout.ChunkserverID]bool{}}
}

func (s *sim) setReplicas(n int) { s.c.Pools = map[string]Pool{"p": {Replicas: n, Explicit: true}} }

func (s *sim) add(zone string, capacity uint64) *simDisk {
	id := layout.ChunkserverID(len(s.disks) + 1)
	d := &simDisk{Server: &Server{ID: id, Pool: "p", Zone: zone, Up: true, Capacity: capacity}}
	s.disks[id] = d
	s.c.Servers[id] = d.Server
	return d
}

// setUp starts or stops a chunkserver.
func (s *sim) setUp(d *simDisk, up bool) {
	d.Up = up
	d.Down = 0
	for _, set := range s.sets {
		if set.replicas[d.ID] != nil {
			s.report(set)
		}
	}
}

// write adds bytes to a copyset.
func (s *sim) write(set *simSet, bytes uint64) {
	set.Bytes += bytes
	for id, r := range set.replicas {
		if r.current {
			r.bytes += bytes
			s.disks[id].stored += bytes
		}
	}
}

// taken returns the space of a disk that is used or owed.
func (s *sim) taken(d *simDisk) uint64 { return d.used() + d.owed }

// owe adds reserved space to a copyset.
func (s *sim) owe(set *simSet, bytes uint64) {
	set.Owed += bytes
	for _, m := range set.members {
		s.disks[m.Chunkserver].owed += bytes
	}
}

// limit returns the percentage of a disk that the replacement of a peer may fill.
func (s *sim) limit(set *simSet, old layout.PeerID) uint64 {
	if old == 0 || slices.ContainsFunc(set.members, func(m Member) bool { return m.ID == old && s.alive(set, m) }) {
		return JobShare
	}
	return 100
}

// cpuTime returns the CPU time of the process, which includes the garbage collector.
func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// round runs one plan and the orders that follow from it. It reports whether anything happened or is about to.
func (s *sim) round() (active bool) {
	s.rounds++
	for _, d := range s.disks {
		if !d.Up {
			d.Down += simRound
			active = active || d.Down <= s.c.Limits.RecoverAfter+simRound
		}
		d.Used, d.Owed = min(d.used(), d.Capacity), d.owed
		active = active || d.freeing != [simFreeRounds]uint64{}
		copy(d.freeing[:], d.freeing[1:])
		d.freeing[simFreeRounds-1] = 0
	}
	began := cpuTime()
	plan := PlanReplacements(s.c)
	move, moves := BalanceLeaders(s.c, func(layout.CopysetID) bool { return false })
	var sets [][]layout.ChunkserverID
	if !plan.Moving["p"] {
		sets = PlanCopysets(s.c, "p", CopysetTargets{PerServer: s.perServer}, s.rnd)
	}
	took := cpuTime() - began
	s.cpu += took
	s.slowest = max(s.slowest, took)

	s.c.Balancing = plan.Balancing
	for _, d := range plan.Decisions {
		s.begin(d)
	}
	s.checkLimits(plan.Decisions)
	for _, on := range sets {
		s.found(on)
	}
	if moves {
		set := s.sets[move.Copyset-1]
		set.leader = move.To
		s.report(set)
	}
	for _, set := range s.sets {
		if set.Record.Op != nil || len(set.Record.Removed) > 0 {
			active = s.operate(set) || active
		}
	}
	return active || len(plan.Decisions)+len(sets) > 0
}

func (s *sim) begin(d Decision) {
	set := s.sets[d.Copyset-1]
	if !d.Abort && set.Record.Op != nil {
		s.t.Fatalf("copyset %d gets a second operation", d.Copyset)
	}
	var peer layout.PeerID
	if d.NewChunkserver != 0 {
		s.nextPeer++
		peer = s.nextPeer
		s.moves++
		s.sources[set.LeaderOn], s.targets[d.NewChunkserver] = true, true
	}
	set.Record = set.Record.Begin(d, peer, 0)
	set.limit = s.limit(set, d.OldPeer)
	if d.Kind == KindBalance && !d.Abort {
		s.left[[2]uint64{uint64(d.Copyset), uint64(set.Record.Op.OldChunkserver)}] = true
		if s.left[[2]uint64{uint64(d.Copyset), uint64(d.NewChunkserver)}] {
			s.returns++
		}
	}
}

// checkLimits verifies that new operations respect the limits.
func (s *sim) checkLimits(decisions []Decision) {
	running := 0
	copies := map[layout.ChunkserverID]int{}
	for _, set := range s.sets {
		if op := set.Record.Op; op != nil && set.leader != 0 && (op.NewPeer == 0 || s.disks[op.Last().NewChunkserver].Up) {
			running++
			if op.NewPeer != 0 && !op.Abort && !set.Record.votes(op.NewPeer) {
				copies[op.NewChunkserver]++
				copies[set.LeaderOn]++
			}
		}
	}
	s.parallel = max(s.parallel, running)
	for _, d := range decisions {
		l := s.c.Limits
		if d.Abort {
			continue
		}
		if l.Operations > 0 && running > l.Operations {
			s.t.Fatalf("%d operations run, but the limit is %d", running, l.Operations)
		}
		if from := s.sets[d.Copyset-1].LeaderOn; d.NewChunkserver != 0 && max(copies[from], copies[d.NewChunkserver]) > l.PerServer {
			s.t.Fatalf("%+v exceeds the limit of %d copies for each chunkserver: %v", d, l.PerServer, copies)
		}
	}
}

func (s *sim) found(on []layout.ChunkserverID) {
	r := &Copyset{ID: layout.CopysetID(len(s.sets) + 1), Pool: "p", Founded: true, ConfVersion: 1, FoundingVersion: 1}
	set := &simSet{CopysetState: &CopysetState{Record: r}, version: 1, replicas: map[layout.ChunkserverID]*simReplica{}}
	zones := map[string]bool{}
	for _, id := range on {
		s.nextPeer++
		r.Peers = append(r.Peers, Peer{ID: s.nextPeer, Chunkserver: id, Seen: true})
		set.members = append(set.members, Member{ID: s.nextPeer, Chunkserver: id})
		set.replicas[id] = &simReplica{peer: s.nextPeer, current: true}
		zones[s.disks[id].Zone] = true
	}
	if len(zones) != s.c.Pools["p"].Replicas || len(on) != len(zones) {
		s.t.Fatalf("a new copyset on %v has the zones %v", on, zones)
	}
	s.sets, s.c.Copysets = append(s.sets, set), append(s.c.Copysets, set.CopysetState)
	s.report(set)
}

func (s *sim) alive(set *simSet, m Member) bool {
	r := set.replicas[m.Chunkserver]
	return s.disks[m.Chunkserver].Up && r != nil && r.peer == m.ID
}

// voters returns the number of voters among the members, and those that are alive.
func (s *sim) voters(set *simSet, members []Member) (n int, alive []layout.PeerID) {
	for _, m := range members {
		if m.Role == Voter {
			n++
			if s.alive(set, m) {
				alive = append(alive, m.ID)
			}
		}
	}
	return n, alive
}

// report elects a leader if necessary, and renews the reports of a copyset.
func (s *sim) report(set *simSet) {
	if n, alive := s.voters(set, set.members); len(alive) <= n/2 {
		set.leader = 0
	} else if !slices.Contains(alive, set.leader) {
		set.leader = alive[s.rnd.IntN(len(alive))]
	}
	const commit = 1000
	members := slices.Clone(set.members)
	for i, m := range members {
		if r := set.replicas[m.Chunkserver]; r != nil && r.peer == m.ID && r.current {
			members[i].Match = commit
		}
	}
	set.Reports = map[layout.ChunkserverID]*ReplicaReport{}
	set.Leader = nil
	set.LeaderOn = 0
	set.Missing = nil
	for id, r := range set.replicas {
		if s.disks[id].Up {
			rep := &ReplicaReport{Peer: r.peer, Leader: r.peer == set.leader, Commit: commit, ConfVersion: set.version, ConfKept: true, Members: members}
			set.Reports[id] = rep
			if rep.Leader {
				set.Leader, set.LeaderOn = rep, id
			}
		}
	}
	for _, p := range set.Record.Removed {
		if s.disks[p.Chunkserver].Up && set.replicas[p.Chunkserver] == nil && !set.Record.Holds(p.Chunkserver) {
			if set.Missing == nil {
				set.Missing = map[layout.ChunkserverID]time.Duration{}
			}
			set.Missing[p.Chunkserver] = missingMax
		}
	}
}

// operate executes the orders of a copyset, and reports whether it made progress.
func (s *sim) operate(set *simSet) (active bool) {
	if set.Mode == ModePair {
		return s.rebuildPair(set)
	}
	copied := false
	for range s.steps {
		var acted bool
		for _, id := range slices.Compact(slices.Sorted(slices.Values(set.Record.Involved()))) {
			if s.disks[id].Up {
				for _, o := range Orders(nil, set.CopysetState, id, 0) {
					s.execute(set, id, o)
					acted = true
				}
			}
		}
		if !copied && s.copy(set) {
			copied, acted = true, true
		}
		s.report(set)
		var changed bool
		if set.Record, changed = Advance(set.CopysetState); !acted && !changed {
			break
		}
		active = true
	}
	return active
}

// copy sends data to a learner, and reports whether there was one.
func (s *sim) copy(set *simSet) bool {
	for _, m := range set.members {
		if r := set.replicas[m.Chunkserver]; set.leader != 0 && s.alive(set, m) && !r.current {
			d := s.disks[m.Chunkserver]
			n := min(set.Bytes-r.bytes, simRate)
			r.bytes += n
			d.stored += n
			s.copied += float64(n)
			r.current = r.bytes == set.Bytes
			if s.taken(d) > d.Capacity*set.limit/100 {
				s.t.Fatalf("a copy fills chunkserver %d to %.1f %%", d.ID, 100*float64(s.taken(d))/float64(d.Capacity))
			}
			return true
		}
	}
	return false
}

func (s *sim) execute(set *simSet, on layout.ChunkserverID, o Order) {
	switch o.Action {
	case ActionJoin:
		set.replicas[on] = &simReplica{peer: o.Peer}
	case ActionRemove:
		if slices.ContainsFunc(set.members, func(m Member) bool { return m.ID == o.Peer }) {
			s.t.Fatalf("copyset %d: the replica of member %d is deleted", o.Copyset, o.Peer)
		}
		d := s.disks[on]
		r := set.replicas[on]
		d.stored -= r.bytes
		d.freeing[simFreeRounds-1] += r.bytes
		delete(set.replicas, on)
	case ActionTransfer:
		set.leader = o.Peer
	case ActionChange:
		s.change(set, o)
	default:
		s.t.Fatalf("unexpected order %+v", o)
	}
}

// change applies a change of the membership, and checks it against the rules.
func (s *sim) change(set *simSet, o Order) {
	next := slices.Clone(set.members)
	var promoted Member
	for _, c := range o.Changes {
		i := slices.IndexFunc(next, func(m Member) bool { return m.ID == c.Peer })
		switch c.Action {
		case AddLearner:
			next = append(next, Member{ID: c.Peer, Chunkserver: c.Chunkserver, Role: Learner})
		case Promote:
			next[i].Role = Voter
			promoted = next[i]
		case RemoveMember:
			next = slices.Delete(next, i, i+1)
		}
	}
	before, aliveBefore := s.voters(set, set.members)
	after, alive := s.voters(set, next)
	op := set.Record.Op
	problem := ""
	switch {
	case promoted.ID != 0 && !s.alive(set, promoted) && len(o.Changes) > 1:
		return // the leader refuses a joint change with a learner that it cannot reach
	case len(alive) <= after/2 || !slices.Contains(alive, set.leader):
		problem = "costs the quorum or the leader"
	case after < before && after < s.c.Pools["p"].Replicas && op.Kind == KindRemove:
		problem = "leaves too few voters"
	case after < before && op.Kind == KindRemove && len(alive) < len(aliveBefore) && len(aliveBefore) < before:
		problem = "removes a healthy replica instead of a dead one"
	case promoted.ID != 0 && !set.replicas[promoted.Chunkserver].current:
		problem = "promotes a learner without the data"
	case promoted.ID != 0 && slices.ContainsFunc(next, func(m Member) bool {
		return m.ID != promoted.ID && m.ID != op.OldPeer && s.disks[m.Chunkserver].Zone == s.disks[promoted.Chunkserver].Zone
	}):
		problem = "puts two replicas into one zone"
	case promoted.ID != 0 && (s.disks[promoted.Chunkserver].Pool != "p" || s.disks[promoted.Chunkserver].Draining):
		problem = "uses a chunkserver of another pool, or a draining one"
	}
	if problem != "" {
		s.t.Fatalf("%s: %s%s", text(o), show(set.Record), problem)
	}
	s.setMembers(set, next)
}

func (s *sim) setMembers(set *simSet, next []Member) {
	for _, m := range set.members {
		s.disks[m.Chunkserver].owed -= set.Owed
	}
	for _, m := range next {
		s.disks[m.Chunkserver].owed += set.Owed
	}
	set.members = next
	set.version++
}

// takeOver lets the survivor of two replicas continue alone, if the other one is down.
func (s *sim) takeOver(set *simSet) {
	dead := slices.IndexFunc(set.members, func(m Member) bool { return !s.alive(set, m) })
	if len(set.members) != 2 || dead < 0 {
		return
	}
	set.members = slices.Clone(set.members)
	set.members[dead].Role = Learner
	set.version++
	s.report(set)
	set.Record = set.Record.clone()
	adopt(set.Record, set.Leader)
	set.Record.Pair, set.Mode = &PairRecord{}, ModePair
}

// rebuildPair is operate after takeOver. It takes no orders, and replaces the learner in one step when the copy is complete.
func (s *sim) rebuildPair(set *simSet) bool {
	op := set.Record.Op
	if set.replicas[op.NewChunkserver] == nil {
		set.replicas[op.NewChunkserver] = &simReplica{peer: op.NewPeer}
		s.setMembers(set, append(slices.Clone(set.members), Member{ID: op.NewPeer, Chunkserver: op.NewChunkserver, Role: Learner}))
	}
	if s.copy(set) {
		return true
	}
	next := slices.DeleteFunc(slices.Clone(set.members), func(m Member) bool { return m.ID == op.OldPeer })
	next[1].Role = Voter
	s.setMembers(set, next)
	s.report(set)
	set.Record = set.Record.clone()
	adopt(set.Record, set.Leader)
	set.Record.Op, set.Record.Pair, set.Record.Removed, set.Mode = nil, nil, nil, ModeOrdinary
	return true
}

// settle runs rounds until nothing happens any more.
func (s *sim) settle() {
	s.t.Helper()
	const roundsMax = 20_000
	for s.round() {
		if s.rounds > roundsMax {
			s.t.Fatalf("no end after %d rounds and %d moves", s.rounds, s.moves)
		}
	}
	s.checkViolations()
}

// checkViolations compares Violations, in a cluster at rest, with a search of its own: every copyset that breaks a rule
// is listed, nothing is promised, and no disk could take a replica that is said to have no place.
func (s *sim) checkViolations() {
	s.t.Helper()
	listed := map[layout.CopysetID]bool{}
	for _, v := range Violations(s.c) {
		set := s.sets[v.Copyset-1]
		if v.Blocker == Unblocked || v.Blocker == Waiting {
			s.t.Fatalf("%+v is promised, but nothing happens: %s", v, show(set.Record))
		}
		listed[v.Copyset] = true
		if v.Blocker != NoZone && v.Blocker != NoSpace {
			continue
		}
		for _, d := range s.disks {
			taken := slices.ContainsFunc(set.members, func(m Member) bool {
				return m.Role == Voter && (m.Chunkserver == d.ID || m.ID != v.Peer && s.disks[m.Chunkserver].Zone == d.Zone)
			})
			if !taken && d.Up && !d.Draining && d.Pool == "p" && (v.Blocker == NoZone || s.taken(d)+set.Taken() < d.Capacity/100*s.limit(set, v.Peer) && !s.awaited(d)) {
				s.t.Fatalf("%+v, but chunkserver %d could take it: %s", v, d.ID, show(set.Record))
			}
		}
	}
	for _, set := range s.sets {
		if fine := s.misplaced(set) == nil && len(set.members) == s.c.Pools["p"].Replicas; fine == listed[set.Record.ID] {
			s.t.Fatalf("listed: %v, but follows the rules: %v: %s", listed[set.Record.ID], fine, show(set.Record))
		}
	}
}

// awaited reports whether an operation that waits for a quorum has claimed space on a disk.
func (s *sim) awaited(d *simDisk) bool {
	return slices.ContainsFunc(s.sets, func(set *simSet) bool { return set.Record.Op.Moves(d.ID) })
}

// misplaced returns the members that cannot stay where they are.
func (s *sim) misplaced(set *simSet) (out []Member) {
	zones := map[string]bool{}
	for _, m := range set.members {
		d := s.disks[m.Chunkserver]
		if !d.Up || d.Draining || d.Pool != "p" || zones[d.Zone] {
			out = append(out, m)
		} else {
			zones[d.Zone] = true
		}
	}
	return out
}
