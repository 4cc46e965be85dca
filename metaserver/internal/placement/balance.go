package placement

import (
	"cmp"
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Rebalancing evens out the deviations of a pool's disks from their targets (poolLoad.setTargets). The spread is the
// difference between the highest and the lowest deviation. In each plan, the first of these that finds a move applies:
//
//  1. Moves from disks above the band to disks below it. The band is stopSpread wide, and placed so that the fewest
//     bytes have to move. Any way to reach it needs these moves.
//  2. Moves between a disk outside the band and any other, where zones or large copysets prevent the first kind.
//  3. The swap of a large copyset with a smaller one, where every single move would overshoot.
//  4. Moves that even out the numbers of copysets (balance_counts.go).
//
// The first three lower the sum of capacity × deviation² over all disks, and the fourth never widens the spread beyond
// stopSpread. So rebalancing ends and never returns to an earlier state.

// Thresholds of the spread, as fractions of a disk's capacity.
const (
	// startSpread starts rebalancing. A missing replica that lacks space starts it from stopSpread on.
	startSpread = 0.10
	// stopSpread ends it. It is below the 5 points that are promised, because the raft log and the index of new
	// replicas reduce their disk's capacity afterwards.
	stopSpread = 0.045
)

// overshootMax bounds the change in the difference between two disks, as a multiple of that difference. A move that
// leaves the destination the fuller disk at least halves the difference, so noise cannot reverse the move.
const overshootMax = 1.5

// Bounds of the search, which keep a plan linear in the number of copysets.
const (
	// nearMax is the number of partners that a disk tries in its own zone, and farMax the number of other zones.
	nearMax, farMax = 4, 8
	// swapsMax is the number of disks for which a swap is sought.
	swapsMax = 8
	// tinyShare: a copyset is not worth moving if its disk's average copyset is this many times larger.
	tinyShare = 16
)

// Rebalance is the state of rebalancing in a pool.
type Rebalance struct {
	// Spread is the difference in utilization between the fullest and the emptiest disk, in percentage points, beyond
	// what the zones enforce. It applies once the running operations are done.
	Spread float64
	// Bytes estimates what remains to be copied, including the running moves.
	Bytes uint64
	// Moves is the number of running moves.
	Moves int
	// Pending is true if moves are running or will start.
	Pending bool
}

// Rebalancing returns the state of rebalancing in each pool.
func Rebalancing(c *Cluster) map[string]Rebalance {
	p := newPlanner(c)
	p.repair()
	out := map[string]Rebalance{}
	for name, pool := range p.pools {
		b := p.newBalancer(pool)
		r := Rebalance{Spread: 100 * b.spread, Bytes: pool.moving, Moves: pool.moves, Pending: b.plan(false)}
		if r.Pending && b.active {
			above, _ := b.outside(b.lo)
			r.Bytes += uint64(above * (1 - pool.owed/max(pool.bytes, 1))) // what is owed moves without a copy
		}
		out[name] = r
	}
	return out
}

// balancer plans the rebalancing of one pool.
type balancer struct {
	*planner
	pool    *poolLoad
	members []*diskLoad
	spread  float64
	// active is true if bytes are being balanced.
	active bool
	// lo places the band of deviations, [lo, lo+stopSpread].
	lo float64
	// limited is true while moves are started, and false while the balancer only asks whether there are any.
	limited bool
	// sources and targets rank the disks, the best one to give or to take a replica first.
	sources, targets *ranking[*diskLoad]
}

// move is a replica to move.
type move struct {
	set      *setLoad
	from, to *diskLoad
}

func (p *planner) newBalancer(pool *poolLoad) *balancer {
	b := &balancer{planner: p, pool: pool}
	least, most := math.Inf(1), math.Inf(-1)
	for _, d := range pool.disks {
		if d.member() {
			b.members = append(b.members, d)
			least = min(least, d.deviation())
			most = max(most, d.deviation())
		}
	}
	b.spread = max(most-least, 0)
	uneven := b.spread >= startSpread || (b.spread > stopSpread && (p.c.Balancing[pool.name] || pool.starved))
	b.active = p.c.Limits.Balance && !pool.unsure && !pool.queued && uneven
	if b.active {
		for most -= stopSpread; most-least > 1e-9; {
			b.lo = (least + most) / 2
			if above, below := b.outside(b.lo); above > below {
				least = b.lo
			} else {
				most = b.lo
			}
		}
		b.lo = least
	} else {
		// The band is as near the targets as it can be while it contains all disks, or lies between the outermost ones.
		// So a move that ends within it does not start rebalancing by bytes again.
		b.lo = min(max(-stopSpread/2, min(least, most-stopSpread)), max(least, most-stopSpread))
	}
	return b
}

// outside returns the bytes that disks hold above the band that starts at lo, and those that they lack below it.
func (b *balancer) outside(lo float64) (above, below float64) {
	for _, d := range b.members {
		above += max(d.deviation()-lo-stopSpread, 0) * d.size()
		below += max(lo-d.deviation(), 0) * d.size()
	}
	return above, below
}

// distance returns how far a deviation is outside the band.
func (b *balancer) distance(deviation float64) float64 {
	return max(deviation-b.lo-stopSpread, b.lo-deviation, 0)
}

// plan reports whether moves are running or wanted. If start is true, it starts those that the limits allow.
func (b *balancer) plan(start bool) bool {
	if !b.c.Limits.Balance || b.pool.unsure || b.pool.queued {
		return b.pool.moves > 0
	}
	if b.active {
		for _, find := range []func(*diskLoad) (move, bool){b.needed, b.helpful} {
			if b.run(start, (*diskLoad).deviation, b.outliers, find) {
				return true
			}
		}
		if b.pool.moves > 0 || b.swap(start) {
			return true
		}
	}
	return b.run(start, (*diskLoad).density, b.densest, b.evening) || b.pool.moves > 0
}

// run reports whether find has a move for one of the disks, whatever the limits. If start is true, it then starts
// moves, for each disk in turn. load ranks the partners.
func (b *balancer) run(start bool, load func(*diskLoad) float64, disks func() []*diskLoad, find func(*diskLoad) (move, bool)) bool {
	b.rank(load)
	turn := disks()
	first := slices.IndexFunc(turn, func(d *diskLoad) bool { _, ok := find(d); return ok })
	if first < 0 || !start {
		return first >= 0
	}
	b.limited = true
	for _, d := range b.members {
		if !b.idle(d) {
			b.targets.remove(d)
		}
	}
	for turn = turn[first:]; len(turn) > 0; {
		turn = slices.DeleteFunc(turn, func(d *diskLoad) bool {
			if b.running >= b.limit {
				return true
			}
			m, ok := find(d)
			if ok {
				b.begin(m)
			}
			return !ok
		})
	}
	return true
}

func (b *balancer) rank(load func(*diskLoad) float64) {
	b.sources, b.targets = rankDisks(func(d *diskLoad) float64 { return -load(d) }), rankDisks(load)
	for _, d := range b.members {
		b.enter(d)
	}
}

func (b *balancer) enter(d *diskLoad) {
	b.sources.add(d)
	if d.healthy() && d.free(JobShare) > 0 && (!b.limited || b.idle(d)) {
		b.targets.add(d)
	}
}

// begin starts a move, and keeps the rankings up to date.
func (b *balancer) begin(m move) {
	for _, d := range []*diskLoad{m.from, m.to} {
		b.sources.remove(d)
		b.targets.remove(d)
	}
	b.start(m.set, KindBalance, m.set.peerOn(m.from), m.to)
	b.pool.moves++
	b.enter(m.from)
	b.enter(m.to)
	if !b.idle(m.set.leader) {
		b.targets.remove(m.set.leader)
	}
}

// peerOn returns the voter on a disk.
func (s *setLoad) peerOn(d *diskLoad) layout.PeerID {
	return s.voters[slices.IndexFunc(s.voters, func(v voter) bool { return v.disk == d })].ID
}

// partners returns the best disks of a ranking for an exchange with d, the best first. A replica can always stay in its
// zone, so some of them are from there.
func partners(r *ranking[*diskLoad], d *diskLoad) []*diskLoad {
	out := make([]*diskLoad, 0, nearMax+farMax)
	if z := r.byName[d.Zone]; z != nil {
		out = append(out, z.items[:min(nearMax, len(z.items))]...)
	}
	for _, z := range r.zones[:min(farMax, len(r.zones))] {
		if z.name != d.Zone {
			out = append(out, z.items[0])
		}
	}
	slices.SortFunc(out, r.compare)
	return out
}

// movable reports whether a replica can move for rebalancing. All replicas must work, because the old one is freed only
// when all voters know of its removal.
func (b *balancer) movable(s *setLoad, from, to *diskLoad) bool {
	allWork := s.live == len(s.voters) && s.leader != nil && s.Record.Founded
	if s.busy || s.pool != b.pool || !allWork {
		return false
	}
	withinLimits := !b.limited || (b.idle(s.leader) && b.idle(to))
	return withinLimits && s.accepts(to, s.peerOn(from))
}

// outliers returns the disks outside the band, the farthest first.
func (b *balancer) outliers() []*diskLoad {
	out := slices.DeleteFunc(slices.Clone(b.members), func(d *diskLoad) bool { return b.distance(d.deviation()) == 0 })
	slices.SortStableFunc(out, func(x, y *diskLoad) int { return cmp.Compare(b.distance(y.deviation()), b.distance(x.deviation())) })
	return out
}

// pairs returns the sources and destinations that could bring d closer to the band, the most promising first.
func (b *balancer) pairs(d *diskLoad) []move {
	var out []move
	if d.deviation() > b.lo+stopSpread {
		for _, to := range partners(b.targets, d) {
			out = append(out, move{from: d, to: to})
		}
	} else if d.deviation() < b.lo && d.healthy() && (!b.limited || b.idle(d)) {
		for _, from := range partners(b.sources, d) {
			out = append(out, move{from: from, to: d})
		}
	}
	return out
}

// needed returns a move between d and a disk on the other side of the band.
func (b *balancer) needed(d *diskLoad) (move, bool) {
	for _, m := range b.pairs(d) {
		if m.from.deviation() > b.lo+stopSpread && m.to.deviation() < b.lo {
			m.set = b.pick(m.from, m.to)
			if m.set != nil {
				return m, true
			}
		}
	}
	return move{}, false
}

// helpful returns any move that brings d closer to the band.
func (b *balancer) helpful(d *diskLoad) (move, bool) {
	for _, m := range b.pairs(d) {
		m.set = b.pick(m.from, m.to)
		if m.set != nil {
			return m, true
		}
	}
	return move{}, false
}

// bounds returns the least and the most bytes that are worth moving between two disks.
func bounds(from, to *diskLoad) (least, most float64) {
	return max(from.bytes/float64(max(from.count, 1))/tinyShare, 1), overshootMax * evens(from, to)
}

// evens returns the bytes that have to move between two disks to make their deviations equal.
func evens(from, to *diskLoad) float64 {
	return (from.deviation() - to.deviation()) / (1/from.size() + 1/to.size())
}

// pick returns the best copyset to move between two disks, or nil. It weighs the bytes that come into the band against
// those copied. Among copysets that are about equally good, it evens out the provisioned sizes.
func (b *balancer) pick(from, to *diskLoad) *setLoad {
	least, most := bounds(from, to)
	if most < least {
		return nil
	}
	high := from.deviation()
	low := to.deviation()
	merit := func(s *setLoad) float64 {
		n := float64(s.Taken())
		return (b.distance(high)-b.distance(high-n/from.size()))*from.size() + (b.distance(low)-b.distance(low+n/to.size()))*to.size() - n/2
	}
	var candidates []*setLoad
	top := math.Inf(-1)
	for _, s := range from.sets {
		if n := float64(s.Taken()); n >= least && n <= most && b.movable(s, from, to) {
			candidates, top = append(candidates, s), max(top, merit(s))
		}
	}
	direction := cmp.Compare(from.provisioned/from.size(), to.provisioned/to.size())
	var best *setLoad
	for _, s := range candidates {
		if merit(s) >= top-math.Abs(top)/10 &&
			(best == nil || cmp.Or(direction*cmp.Compare(s.Provisioned, best.Provisioned), cmp.Compare(merit(s), merit(best))) > 0) {
			best = s
		}
	}
	return best
}

// swap reports whether two copysets should change places, and starts that if start is true. Both moves start together,
// because one alone would be undone by the next plan. So there is no swap under limits that allow only one.
func (b *balancer) swap(start bool) bool {
	if b.limit < 2 || b.c.Limits.PerServer < 2 {
		return false
	}
	outliers := b.outliers()
	for _, d := range outliers[:min(swapsMax, len(outliers))] {
		for _, m := range b.pairs(d) {
			large, small := b.exchange(m.from, m.to)
			if large == nil {
				continue
			}
			if start && b.running+2 <= b.limit && m.from.copies+m.to.copies+large.leader.copies+small.leader.copies == 0 {
				b.begin(move{large, m.from, m.to})
				b.begin(move{small, m.to, m.from})
			}
			return true
		}
	}
	return false
}

// exchange returns the copysets of two disks whose swap evens them out best, or nil.
func (b *balancer) exchange(from, to *diskLoad) (large, small *setLoad) {
	ideal := evens(from, to)
	// A swap copies much more than it shifts, so it has to close at least half of the gap.
	miss := ideal * (overshootMax - 1)
	back := slices.DeleteFunc(slices.Clone(to.sets), func(s *setLoad) bool { return !b.movable(s, to, from) })
	slices.SortStableFunc(back, func(x, y *setLoad) int { return cmp.Compare(x.Taken(), y.Taken()) })
	for _, s := range from.sets {
		if !b.movable(s, from, to) {
			continue
		}
		want := float64(s.Taken()) - ideal
		i, _ := slices.BinarySearchFunc(back, want, func(x *setLoad, n float64) int { return cmp.Compare(float64(x.Taken()), n) })
		for _, t := range back[max(i-1, 0):min(i+1, len(back))] {
			if off := math.Abs(float64(t.Taken()) - want); off < miss {
				large = s
				small = t
				miss = off
			}
		}
	}
	return large, small
}
