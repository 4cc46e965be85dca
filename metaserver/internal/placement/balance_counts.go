package placement

import (
	"cmp"
	"math"
	"slices"
)

// Thin volumes grow in the copysets that they have, so the copysets of a pool that is still nearly empty are spread by
// their number and their provisioned size. In a fuller pool the bytes decide, and only empty copysets move for this.
// Each move lowers the sum of count² / share over all disks.

// countSlack is the share by which a disk must have more copysets for its capacity than another to give it one.
const countSlack = 0.10

// density returns the disk's number of copysets, scaled to a disk of average capacity.
func (d *diskLoad) density() float64 { return float64(d.count) / d.share() }

// densest returns the disks by falling density.
func (b *balancer) densest() []*diskLoad {
	out := slices.Clone(b.members)
	slices.SortStableFunc(out, func(x, y *diskLoad) int { return cmp.Compare(y.density(), x.density()) })
	return out
}

// evening returns a move from a disk to one that has fewer copysets.
func (b *balancer) evening(from *diskLoad) (move, bool) {
	for _, to := range partners(b.targets, from) {
		// moves is the number of copysets that would make the densities equal.
		moves := (from.density() - to.density()) / (1/from.share() + 1/to.share())
		if moves < 1-1e-9 || from.density() <= to.density()*(1+countSlack) {
			break
		}
		if s := b.typical(from, to, moves); s != nil {
			return move{s, from, to}, true
		}
	}
	return move{}, false
}

// typical returns the copyset of which the given number of moves would best even out the provisioned sizes of two
// disks, and then their bytes, or nil.
func (b *balancer) typical(from, to *diskLoad, moves float64) *setLoad {
	most := 0.0
	if !b.active && from.target < startSpread {
		// The spread must not grow beyond what rebalancing by bytes accepts.
		high := max(from.deviation(), b.lo+stopSpread)
		low := min(to.deviation(), b.lo)
		most = min((high-to.deviation())*to.size(), (from.deviation()-low)*from.size())
	}
	provisioned := (from.provisioned/from.size() - to.provisioned/to.size()) / (1/from.size() + 1/to.size()) / moves
	bytes := evens(from, to) / moves
	compare := func(s, t *setLoad) int {
		return cmp.Or(cmp.Compare(math.Abs(float64(s.Provisioned)-provisioned), math.Abs(float64(t.Provisioned)-provisioned)),
			cmp.Compare(math.Abs(float64(s.Taken())-bytes), math.Abs(float64(t.Taken())-bytes)))
	}
	var best *setLoad
	for _, s := range from.sets {
		if float64(s.Taken()) <= most && (best == nil || compare(s, best) < 0) && b.movable(s, from, to) {
			best = s
		}
	}
	return best
}
