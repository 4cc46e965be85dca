package placement

import (
	"cmp"
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// loads is what each disk holds and will hold. It is built for one decision, in linear time. The size of a copyset is
// the space that it has taken, including what is owed to reserved volumes.
type loads struct {
	c     *Cluster
	disks map[layout.ChunkserverID]*diskLoad
	pools map[string]*poolLoad
	sets  []*setLoad // by id
	// running is the number of operations that can make progress, apart from smallCopies.
	running     int
	smallCopies smallCopies
}

// poolLoad is a pool in loads.
type poolLoad struct {
	name  string
	disks []*diskLoad // by id
	// bytes is the size of all copysets, for one replica, and owed the part of it that is not written yet. missing is the
	// size of the replicas that are about to be rebuilt or added.
	bytes, owed, missing float64
	// meanCount and meanSize are the averages of count and capacity over the members.
	meanCount, meanSize float64
	// moves is the number of running rebalance operations, and moving the bytes that they still have to copy.
	moves  int
	moving uint64
	// queued is true if a repair waits for the limits, and repairing if one is queued or running.
	queued, repairing bool
	// starved is true if a missing replica fits on no disk that may take it.
	starved bool
	// unsure is true while the sizes of copysets, or the disks that hold them, are not known.
	unsure bool
	// hindered is true while a copyset cannot move freely: a replica is unavailable, moving, or not deleted yet.
	hindered bool
}

// diskLoad is a chunkserver in loads.
type diskLoad struct {
	*Server
	pool *poolLoad
	// bytes, provisioned and count describe the replicas that the disk holds once all operations are done. bytes is the
	// sum of the copysets' sizes rather than Used, which lags behind every move and would make the scheduler overshoot.
	bytes, provisioned float64
	count              int
	// sets are the copysets that have a voter here now.
	sets []*setLoad
	// peak is the space that is taken when all running copies have arrived and no old replica has been freed yet.
	peak uint64
	// stored is the data of the replicas that are here or on their way, including old ones. owed is what reserved volumes
	// may still write to them. Unlike Owed, it always includes a new peer that is not a member yet.
	stored, owed uint64
	// copies is the number of running copies from or to the disk.
	copies int
	// stalled is true if a copy to the disk makes no progress. The disk may be the cause.
	stalled bool
	// reserved is the space that repairs will take which have not started yet. surplus and surplusBytes describe the
	// replicas that are expected to leave, but have no operation yet.
	reserved     int64
	surplus      int
	surplusBytes float64
	// target is the utilization that the disk would have in a perfectly balanced pool.
	target float64
}

// setLoad is a copyset in loads.
type setLoad struct {
	*CopysetState
	pool   *poolLoad
	voters []voter
	live   int
	// leader is the source of all copies, or nil.
	leader *diskLoad
	// busy is true if an operation is running or was just decided.
	busy bool
}

// voter is a voting member of a copyset, or a learner that holds the place of one. Such a learner is never live.
type voter struct {
	Peer
	// disk is nil if the chunkserver is unknown.
	disk *diskLoad
	live bool
}

func newLoads(c *Cluster) *loads {
	l := &loads{c: c, disks: make(map[layout.ChunkserverID]*diskLoad, len(c.Servers)), pools: map[string]*poolLoad{}}
	for _, s := range sorted(c) {
		d := &diskLoad{Server: s, pool: l.pool(s.Pool), peak: s.Used}
		l.disks[s.ID], d.pool.disks = d, append(d.pool.disks, d)
	}
	l.sets = make([]*setLoad, len(c.Copysets))
	for i, s := range c.Copysets {
		l.sets[i] = l.describe(s)
		l.count(l.sets[i])
	}
	for _, p := range l.pools {
		members := 0.0
		count := 0.0
		size := 0.0
		for _, d := range p.disks {
			d.peak = max(d.peak, d.stored) + d.owed // Used may be a second old
			mayReturn := d.Expected || (!d.Up && d.Down < awayMax)
			p.unsure = p.unsure || (mayReturn && d.count > 0 && d.Successor == 0)
			if d.member() {
				members++
				count += float64(d.count)
				size += d.size()
			}
		}
		p.meanCount, p.meanSize = max(count/max(members, 1), 1), max(size/max(members, 1), 1)
	}
	return l
}

func (l *loads) pool(name string) *poolLoad {
	p := l.pools[name]
	if p == nil {
		p = &poolLoad{name: name}
		l.pools[name] = p
	}
	return p
}

// describe returns a copyset with its disks, without counting it.
func (l *loads) describe(s *CopysetState) *setLoad {
	set := &setLoad{CopysetState: s, pool: l.pool(s.Record.Pool), voters: make([]voter, 0, len(s.Record.Peers)), busy: s.Record.Op != nil}
	for _, p := range s.Record.Peers {
		if p.Role != Voter && !s.awaits(p) {
			continue
		}
		v := voter{Peer: p, disk: l.disks[p.Chunkserver]}
		v.live = p.Role == Voter && v.disk != nil && v.disk.Up && s.works(p.Chunkserver, p.ID)
		if v.live {
			set.live++
		}
		set.voters = append(set.voters, v)
	}
	if s.Leader != nil {
		set.leader = l.disks[s.LeaderOn]
	}
	return set
}

// includes reports whether a peer is among the voters.
func (s *setLoad) includes(id layout.PeerID) bool {
	return slices.ContainsFunc(s.voters, func(v voter) bool { return v.ID == id })
}

// count adds a copyset and its operation to the loads.
func (l *loads) count(s *setLoad) {
	s.pool.bytes += float64(s.Taken())
	l.countOwed(s)
	s.pool.unsure = s.pool.unsure || s.Estimated && s.Leader != nil
	s.pool.hindered = s.pool.hindered || s.busy || s.live < len(s.voters) || s.leader == nil
	for _, v := range s.voters {
		if d := v.disk; d != nil {
			d.gain(s, 1)
			d.sets = append(d.sets, s)
			if !d.Up || !s.lost(d.ID) {
				d.stored += s.Bytes
			}
		}
	}
	for _, p := range s.Record.Removed {
		if d := l.disks[p.Chunkserver]; d != nil && s.has(d.ID, p.ID) {
			d.stored += s.Bytes
			s.pool.hindered = true
		}
	}
	if s.Record.Op == nil {
		return
	}
	// An operation that cannot continue may wait forever, so it does not count against the limits.
	op := s.Record.Op.Last()
	to := l.disks[op.NewChunkserver]
	works := s.changeable(true) && (to == nil || to.Up) && !s.Stalled()
	small := l.small(s, op.Kind)
	if works && small {
		l.smallCopies.add(s)
	} else if works {
		l.running++
	}
	if op.Abort {
		return
	}
	if from := l.disks[op.OldChunkserver]; from != nil && s.includes(op.OldPeer) {
		from.gain(s, -1)
	}
	if op.Kind == KindBalance && works {
		s.pool.moves++
		s.pool.moving += s.remaining(op)
	}
	if to != nil && !s.Record.votes(op.NewPeer) {
		to.gain(s, 1)
		to.stalled = to.stalled || s.Stalled()
		if works && !small {
			s.copyTo(to, s.remaining(op))
		} else {
			to.peak += s.remaining(op)
		}
		if !op.Same() || !s.hasOther(to.ID, op.NewPeer) {
			to.stored += s.Bytes
		}
	}
}

// countOwed adds what a copyset owes to each disk that has or gets a replica, once.
func (l *loads) countOwed(s *setLoad) {
	if s.Owed == 0 {
		return
	}
	s.pool.owed += float64(s.Owed)
	on := make([]layout.ChunkserverID, 0, 8)
	for _, p := range s.Record.Peers {
		on = append(on, p.Chunkserver)
	}
	if op := s.Record.Op; op != nil && !op.Last().Abort {
		on = append(on, op.Last().NewChunkserver)
	}
	slices.Sort(on)
	for _, id := range slices.Compact(on) {
		if d := l.disks[id]; d != nil {
			d.owed += s.Owed
		}
	}
}

// remaining returns the bytes that an operation still has to copy.
func (s *CopysetState) remaining(op *Operation) uint64 {
	if op.NewPeer == 0 || s.Record.votes(op.NewPeer) {
		return 0
	}
	if l := s.Leader; l != nil {
		if l.SnapshotPeer == op.NewPeer {
			return s.Bytes - min(s.Bytes, l.SnapshotDone)
		}
		if m, ok := l.Member(op.NewPeer); ok && m.Match > 0 {
			return 0
		}
	}
	return s.Bytes
}

// needsOn returns the space that a new replica takes on a disk. One that has a peer already counts what is owed.
func (s *setLoad) needsOn(d *diskLoad) uint64 {
	if s.Record.Holds(d.ID) {
		return s.Bytes
	}
	return s.Taken()
}

// copyTo accounts for a copy from the leader that takes n bytes of a disk.
func (s *setLoad) copyTo(to *diskLoad, n uint64) {
	to.peak += n
	to.copies++
	if s.leader != nil && s.leader != to {
		s.leader.copies++
	}
}

// gain adds n replicas of a copyset to the disk's future load. n is 1 or -1.
func (d *diskLoad) gain(s *setLoad, n int) {
	d.bytes += float64(n) * float64(s.Taken())
	d.provisioned += float64(n) * float64(s.Provisioned)
	d.count += n
}

// member reports whether the disk is meant to hold its share of the pool.
func (d *diskLoad) member() bool {
	return d.Up && !d.Draining && !d.Spare && d.DiskError == "" && d.Capacity > 0
}

func (d *diskLoad) size() float64 { return float64(max(d.Capacity, 1)) }

// deviation returns how far the disk's future utilization is above its target, as a fraction of its capacity.
func (d *diskLoad) deviation() float64 { return d.bytes/d.size() - d.target }

// share returns the disk's capacity relative to the average, within the bounds that apply to numbers of copysets.
func (d *diskLoad) share() float64 {
	return min(max(d.size()/d.pool.meanSize, 1.0/capacityShare), capacityShare)
}

// countWeight is the utilization that an average number of copysets is worth in fullness.
const countWeight = 0.01

// fullness ranks the disk after it gains the given bytes and replicas: by utilization and, among disks that are about
// equally full, by the number of copysets.
func (d *diskLoad) fullness(bytes float64, count int) float64 {
	return (d.bytes+bytes)/d.size() + countWeight*float64(d.count+count)/d.share()/d.pool.meanCount
}

// rebuildShare is the percentage of a disk that a missing replica may fill: as much as hosts may.
const rebuildShare = 100

// fillLimit returns the percentage of a disk that the replacement of peer old, which may be 0, may fill.
func (s *setLoad) fillLimit(old layout.PeerID) uint64 {
	if s.rebuilds(old) {
		return rebuildShare
	}
	return JobShare
}

// free returns the bytes that the disk can take before it reaches a percentage of its capacity. It is negative beyond that.
func (d *diskLoad) free(percent uint64) int64 {
	if d.Capacity == 0 {
		return math.MaxInt64
	}
	return int64(d.Capacity*percent/100) - int64(d.peak)
}

// holds reports whether free bytes are enough for a replica. A disk at its limit takes not even an empty one.
func holds(free int64, s *CopysetState) bool { return free >= int64(max(s.Taken(), 1)) }

// setTargets sets the targets of the disks: the same utilization everywhere, except that a zone holds at most one
// replica of each copyset. The disks of a zone that is too large for that get a lower target.
func (p *poolLoad) setTargets() {
	sizes := map[string]float64{}
	rest := p.missing
	size := 0.0
	var zones []string
	for _, d := range p.disks {
		if !d.member() {
			continue
		}
		if sizes[d.Zone] == 0 {
			zones = append(zones, d.Zone)
		}
		sizes[d.Zone] += d.size()
		rest, size = rest+d.bytes, size+d.size()
	}
	slices.SortStableFunc(zones, func(a, b string) int { return cmp.Compare(sizes[b], sizes[a]) })
	targets := make(map[string]float64, len(zones))
	for _, z := range zones {
		targets[z] = min(rest/size, p.bytes/sizes[z])
		rest -= targets[z] * sizes[z]
		size -= sizes[z]
	}
	for _, d := range p.disks {
		d.target = targets[d.Zone]
	}
}

// sorted returns the chunkservers sorted by id.
func sorted(c *Cluster) []*Server {
	out := make([]*Server, 0, len(c.Servers))
	for _, s := range c.Servers {
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b *Server) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// rankDisks returns an empty ranking of disks by ascending key.
func rankDisks(key func(*diskLoad) float64) *ranking[*diskLoad] {
	return newRanking(func(d *diskLoad) string { return d.Zone }, func(a, b *diskLoad) int {
		if x, y := key(a), key(b); x != y {
			return cmp.Compare(x, y)
		}
		return cmp.Compare(a.ID, b.ID)
	})
}
