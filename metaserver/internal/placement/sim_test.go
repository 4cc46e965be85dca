package placement

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

var printTable = flag.Bool("table", false, "print the results of the scheduler's simulation as a Markdown table")

const (
	diskBytes = 4 * tebibyte
	// promisedSpread is the spread, and wasteMax the multiple of the necessary bytes, that the manual promises.
	promisedSpread, wasteMax = 0.05, 1.3
)

func simSeed() uint64 {
	seed, _ := strconv.ParseUint(os.Getenv("SIM_SEED"), 10, 64)
	return seed
}

// grow adds disks until there are n, in turn to the given number of zones. Their sizes cycle through the given ones.
func (s *sim) grow(n, zones int, sizes ...uint64) {
	for i := len(s.disks); i < n; i++ {
		size := uint64(diskBytes)
		if len(sizes) > 0 {
			size = sizes[i/zones%len(sizes)]
		}
		s.add(fmt.Sprint("z", i%zones), size)
	}
}

// members returns the disks that should hold data, by id.
func (s *sim) members() (out []*simDisk) {
	for _, id := range slices.Sorted(maps.Keys(s.disks)) {
		if d := s.disks[id]; d.Up && !d.Draining && d.Pool == "p" {
			out = append(out, d)
		}
	}
	return out
}

// fill writes to the first n copysets, some much more than to others, until the fullest disk reaches a utilization.
func (s *sim) fill(n int, utilization float64) {
	sets := s.sets[:min(n, len(s.sets))]
	weights := make([]float64, len(sets))
	sums := map[layout.ChunkserverID]float64{}
	for i, set := range sets {
		weights[i] = math.Exp(s.rnd.NormFloat64() * 0.3)
		for id := range set.replicas {
			sums[id] += weights[i]
		}
	}
	scale := math.Inf(1)
	for id, sum := range sums {
		scale = min(scale, max(utilization*float64(s.disks[id].Capacity)-float64(s.disks[id].stored), 0)/sum)
	}
	for i, set := range sets {
		s.write(set, uint64(weights[i]*scale))
		set.Provisioned = 2 * set.Bytes
	}
}

// start creates the first copysets and fills them.
func (s *sim) start(utilization float64) {
	s.settle()
	s.fill(math.MaxInt, utilization)
	s.settle()
}

// idealUtilization returns the utilization of each zone in a perfectly balanced pool. It is found by bisection, so that
// it does not share a mistake with setTargets.
func (s *sim) idealUtilization() map[string]float64 {
	sizes := map[string]float64{}
	data := 0.0
	for _, d := range s.members() {
		sizes[d.Zone] += float64(d.Capacity)
	}
	for _, set := range s.sets {
		data += float64(set.Bytes)
	}
	low, high := 0.0, 100.0
	for range 60 {
		mid := (low + high) / 2
		sum := 0.0
		for _, size := range sizes {
			sum += min(data, mid*size)
		}
		if sum < data*float64(s.c.Pools["p"].Replicas)*(1-1e-12) {
			low = mid
		} else {
			high = mid
		}
	}
	for z, size := range sizes {
		sizes[z] = min(high, data/size)
	}
	return sizes
}

// spread returns the difference between the highest and the lowest deviation from the ideal utilization.
func (s *sim) spread() float64 {
	ideal := s.idealUtilization()
	least, most := math.Inf(1), math.Inf(-1)
	for _, d := range s.members() {
		off := float64(d.stored)/float64(d.Capacity) - ideal[d.Zone]
		least = min(least, off)
		most = max(most, off)
	}
	return most - least
}

// necessary returns a function that gives a lower bound of the bytes that any scheduler must copy, from the current
// state, to follow the rules and end with a given spread. Every missing or misplaced replica is copied once. Besides,
// what a disk holds above the final band must leave it, and what it lacks below the band must arrive. The bound treats
// copysets as divisible, and takes the best band. Either of two replicas in one zone may leave, and cannot stay in that
// zone, so the disks of such a zone count as one, except that each keeps its other replicas.
func (s *sim) necessary() func(spread float64) float64 {
	forced := 0.0
	held := map[layout.ChunkserverID]float64{}
	shared := ""
	leaving := 0.0
	kept := map[layout.ChunkserverID]float64{}
	for _, set := range s.sets {
		if len(set.members) > s.c.Pools["p"].Replicas {
			return func(float64) float64 { return 0 } // the choice of the surplus replicas may be enough
		}
		gone := s.misplaced(set)
		forced += float64(set.Bytes) * float64(max(s.c.Pools["p"].Replicas-len(set.members)+len(gone), 0))
		for _, m := range set.members {
			if len(gone) == 0 {
				kept[m.Chunkserver] += float64(set.Bytes)
			}
			if !slices.Contains(gone, m) {
				held[m.Chunkserver] += float64(set.Bytes)
			} else if d := s.disks[m.Chunkserver]; d.Up && !d.Draining {
				shared = d.Zone
				leaving += float64(set.Bytes)
			}
		}
	}
	ideal, disks := s.idealUtilization(), s.members()
	return func(spread float64) float64 {
		best := math.Inf(1)
		for i := range 501 {
			// The shared zone lacks what is missing to the band, and at least the overflow of the other disks.
			low := -spread * float64(i) / 500
			out := forced
			in := 0.0
			lack := 0.0
			overflow := 0.0
			for _, d := range disks {
				size := float64(d.Capacity)
				if d.Zone == shared {
					lack += max((ideal[d.Zone]+low)*size, kept[d.ID]) - held[d.ID]
					overflow += ideal[d.Zone]*size - held[d.ID]
					continue
				}
				overflow -= (low + spread) * size
				out += max(held[d.ID]-(ideal[d.Zone]+low+spread)*size, 0)
				in += max((ideal[d.Zone]+low)*size-held[d.ID], 0)
			}
			best = min(best, max(out, max(in, leaving)+max(lack, overflow, 0)))
		}
		return best
	}
}

// goal is what an event has to end with.
type goal struct {
	// spread is the highest final spread, and waste the highest multiple of the necessary bytes.
	spread, waste float64
	// coarse is true if copysets are as large as the spread. A swap may then take one back to its first disk.
	coarse bool
}

var (
	// balanced is for events that start rebalancing, and repaired for those that need not.
	balanced = goal{spread: promisedSpread, waste: wasteMax}
	repaired = goal{spread: startSpread, waste: wasteMax}
)

// measure lets the cluster settle after an event, and checks the result.
func (s *sim) measure(event string, want goal) {
	s.t.Helper()
	s.resetCounters()
	necessary := s.necessary()
	s.settle()
	spread := s.spread()
	least := necessary(max(spread, promisedSpread))
	ratio := "-"
	if least > 0 {
		ratio = fmt.Sprintf("%.2f", s.copied/least)
	}
	row := fmt.Sprintf("| %s | %d | %d | %d | %d | %.1f | %.1f | %s | %.1f | %.1f, %.0f |", event, len(s.members()), len(s.sets), s.rounds, s.parallel,
		s.copied/tebibyte, least/tebibyte, ratio, 100*spread, s.cpu.Seconds()*1000/float64(s.rounds), s.slowest.Seconds()*1000)
	if *printTable {
		fmt.Println(row)
	}
	if v := Violations(s.c); len(v) > 0 {
		s.t.Errorf("%s\n%d violations remain, such as %+v", row, len(v), v[0])
	}
	if spread > want.spread || s.copied > least*want.waste || s.returns > 0 && !want.coarse {
		s.t.Errorf("%s\nwant %+v, and no copyset that returns to its disk (%d did)", row, want, s.returns)
	}
	moves := s.moves
	for range 3 {
		s.round()
	}
	if s.moves != moves {
		s.t.Errorf("%s: the cluster does not stay still", event)
	}
}

func (s *sim) random() *simDisk {
	all := s.members()
	return all[s.rnd.IntN(len(all))]
}

// TestScenarios has the rows of the table in docs/reference/measurements.md.
func TestScenarios(t *testing.T) {
	if *printTable {
		fmt.Println("| event | disks | copysets | rounds | parallel | copied, TiB | minimum, TiB | ratio | spread, points | ms per round: mean, max |")
		fmt.Println("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|")
	}
	for _, scenario := range []func(*testing.T){simGrowth, simShapes, simReplicas, simFirstCopysets, simClones} {
		scenario(t)
	}
}

// scaled returns a number of disks, which is smaller in short mode.
func scaled(n int) int {
	if testing.Short() {
		return n / 5
	}
	return n
}

func simGrowth(t *testing.T) {
	s := newSim(t, simSeed(), 3, 100)
	s.grow(3, 3)
	s.start(1)
	s.grow(6, 3)
	s.measure("3 full disks, 3 new ones", balanced)
	s.start(0.8)
	s.grow(30, 5)
	s.measure("6 to 30 disks", balanced)
	s.start(0.8)
	if !testing.Short() {
		s.grow(1000, 10)
		s.measure("30 to 1,000 disks", balanced)
		s.start(0.5)
	}
	s.setUp(s.random(), false)
	s.measure("a disk fails", repaired)
	if n := min(len(s.disks)/3, 50); len(s.sources) < n || len(s.targets) < n/2 {
		t.Errorf("the rebuild has %d sources and %d destinations", len(s.sources), len(s.targets))
	}
	for range max(len(s.disks)/100, 1) {
		s.random().Draining = true
	}
	s.measure("1 % of the disks are drained", repaired)
	s.disks[7].Zone = s.disks[8].Zone
	s.measure("a disk changes its zone", repaired)
	if !testing.Short() {
		s.grow(1100, 10)
		s.measure("100 new disks", balanced)
		// The rebuild does not wait for the one new disk, so that disk is filled by a second copy.
		failed := s.random()
		s.setUp(failed, false)
		s.add(failed.Zone, diskBytes)
		s.measure("a disk fails, and a new one is there", goal{spread: promisedSpread, waste: 2.5})
	}
}

func simShapes(t *testing.T) {
	s := newSim(t, simSeed(), 3, 100)
	s.grow(12, 4, tebibyte, 4*tebibyte, 8*tebibyte)
	s.start(0.8)
	s.grow(24, 4, 16*tebibyte, 2*tebibyte)
	s.measure("12 to 24 disks of 1 to 16 TiB", balanced)

	s = newSim(t, simSeed(), 3, 100)
	s.grow(8, 4)
	s.start(0.8)
	for i := range 12 {
		s.add(fmt.Sprint("z", i/10), diskBytes)
	}
	s.measure("zones of 2 disks grow to 12, 4, 2 and 2", balanced)

	s = newSim(t, simSeed(), 3, 100)
	s.grow(12, 3)
	s.start(0.7)
	for _, d := range s.members()[:6] {
		d.Draining = true
	}
	s.grow(18, 3)
	s.measure("6 of 12 disks are drained, and 6 are new", repaired)
	s.disks[7].Capacity = s.disks[7].Capacity / 4 * 3
	s.measure("other files take a quarter of a disk", balanced)
	s.setUp(s.disks[8], false)
	s.add(s.disks[8].Zone, diskBytes)
	s.measure("a disk fails, and a new one is there", balanced)

	s = newSim(t, simSeed(), 3, 20)
	s.grow(3, 3)
	s.start(1)
	s.grow(6, 3)
	s.measure("3 full disks with 20 copysets, 3 new ones", goal{promisedSpread, wasteMax, true})
}

func simReplicas(t *testing.T) {
	s := newSim(t, simSeed(), 1, 100)
	s.grow(1, 1)
	s.start(0.6)
	s.disks[1].Draining = true
	s.grow(2, 1)
	s.measure("drain with 1 replica", balanced)
	s.add("z1", diskBytes)
	s.add("z2", diskBytes)
	s.setReplicas(3)
	s.measure("1 to 3 replicas", balanced)

	s = newSim(t, simSeed(), 3, 100)
	s.grow(scaled(30), 6)
	s.start(0.45)
	s.setReplicas(5)
	s.measure("3 to 5 replicas", repaired)
	s.setReplicas(3)
	s.measure("5 to 3 replicas", repaired)
}

// simFirstCopysets shows how far a cluster can grow if only the volumes of its first three disks grow with it.
func simFirstCopysets(t *testing.T) {
	s := newSim(t, simSeed(), 3, 100)
	s.grow(3, 3)
	s.settle()
	first := len(s.sets)
	for _, n := range []int{6, 15, 30, 60, 120} {
		s.fill(first, 0.8)
		if testing.Short() && n > 6 {
			break
		}
		s.settle()
		s.grow(n, 3)
		largest := slices.MaxFunc(s.sets, func(a, b *simSet) int { return cmp.Compare(a.Bytes, b.Bytes) }).Bytes
		share := float64(largest) / diskBytes
		want := goal{promisedSpread, wasteMax, true}
		if share > startSpread { // beyond what the manual promises
			want.spread = share
			want.waste = 1.5
		}
		s.measure(fmt.Sprintf("only the first copysets hold data, up to %.0f %% of a disk each", 100*share), want)
	}
}

// foundSeeds are seeds of TestSimRandom that have found a fault.
var foundSeeds = []uint64{
	1798614875, // the moves by bytes and by number undid each other
}

// TestSimRandom injects events while operations run. Afterwards it supplies what the violations ask for, and the pool
// must end healthy.
func TestSimRandom(t *testing.T) {
	seeds := uint64(300)
	if testing.Short() {
		seeds = 3
	}
	all := slices.Clone(foundSeeds)
	for i := range seeds {
		all = append(all, simSeed()+i)
	}
	for _, seed := range all {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newSim(t, seed, 3, 12)
			s.steps = 1
			s.c.Limits.Operations, s.c.Limits.PerServer = s.rnd.IntN(2)*(1+s.rnd.IntN(6)), 1+s.rnd.IntN(3)
			s.grow(3+s.rnd.IntN(8), 3+s.rnd.IntN(3), diskBytes/4, diskBytes/8)
			s.start(0.2 + 0.8*s.rnd.Float64())
			for range 12 {
				s.disturb()
				for range s.rnd.IntN(25) {
					s.round()
				}
				if s.rnd.IntN(4) == 0 {
					s.settle()
				}
			}
			s.settle()
			for _, id := range slices.Sorted(maps.Keys(s.disks)) {
				s.setUp(s.disks[id], true)
			}
			for z := range 5 {
				s.add(fmt.Sprint("new", z), 4*diskBytes)
			}
			s.settle()
			if v := Violations(s.c); len(v) > 0 {
				t.Errorf("%d violations remain, such as %+v", len(v), v[0])
			}
		})
	}
}

// disturb causes one random event.
func (s *sim) disturb() {
	d := s.disks[layout.ChunkserverID(1+s.rnd.IntN(len(s.disks)))]
	switch s.rnd.IntN(8) {
	case 0, 1:
		s.setUp(d, !d.Up)
	case 2:
		d.Draining = !d.Draining
	case 3:
		d.Zone = fmt.Sprint("z", s.rnd.IntN(6))
	case 4:
		d.Pool = []string{"p", "q"}[s.rnd.IntN(2)]
	case 5:
		s.setReplicas(1 + 2*s.rnd.IntN(3))
	default:
		s.add(fmt.Sprint("z", s.rnd.IntN(6)), diskBytes>>s.rnd.IntN(4))
	}
}

// TestEmptyPoolEvensOut: new disks get existing copysets, and with them their share of a volume that has no data yet.
func TestEmptyPoolEvensOut(t *testing.T) {
	for _, utilization := range []float64{0, 0.03} {
		s := newSim(t, 1, 3, 40)
		s.grow(3, 3)
		s.start(utilization)
		for i, set := range s.sets {
			set.Provisioned = uint64(min(i%5, 1)*(i%3)) * tebibyte
		}
		old := len(s.sets)
		s.grow(6, 3)
		s.settle()
		for _, d := range s.members() {
			count, all := 0, 0
			var provisioned, total uint64
			for i, set := range s.sets {
				total += set.Provisioned
				if set.replicas[d.ID] != nil {
					all++
					if i < old {
						count++
						provisioned += set.Provisioned
					}
				}
			}
			if count < 19 || count > 21 || all < 40 || provisioned < total*4/10 || provisioned > total*6/10 {
				t.Errorf("at %v, chunkserver %d has %d copysets, %d old ones, and %d of %d TiB", utilization, d.ID, all, count, provisioned>>40, total>>40)
			}
		}
	}
}

// TestOneDiskPerZoneStaysStill: every disk has every copyset, whatever its size.
func TestOneDiskPerZoneStaysStill(t *testing.T) {
	s := newSim(t, 1, 3, 20)
	for i := range 3 {
		s.add(fmt.Sprint(i), tebibyte<<i)
	}
	s.start(0.95)
	if r := Rebalancing(s.c)["p"]; s.moves > 0 || r.Pending || r.Spread > 0.01 || len(s.c.Balancing) > 0 {
		t.Errorf("%d moves, %+v, balancing: %v", s.moves, r, s.c.Balancing)
	}
}

// TestHysteresis: a spread below 10 points starts nothing, even with noise, but does not stop rebalancing either.
func TestHysteresis(t *testing.T) {
	s := newSim(t, 1, 1, 50)
	s.c.Limits.Operations = 1
	s.grow(2, 2)
	s.settle()
	write := func(on layout.ChunkserverID, share float64) {
		for _, set := range s.sets {
			if set.replicas[on] != nil {
				s.write(set, uint64(share*diskBytes/50))
			}
		}
	}
	write(1, 0.58)
	write(2, 0.5)
	for range 50 {
		s.disks[1].Capacity = diskBytes - s.rnd.Uint64N(diskBytes/100)
		s.round()
	}
	if s.moves > 0 {
		t.Fatalf("%d moves at a spread of %.3f", s.moves, s.spread())
	}
	write(1, 0.04)
	if r := Rebalancing(s.c)["p"]; !r.Pending || r.Bytes < diskBytes/100*3 || r.Bytes > diskBytes/100*5 {
		t.Errorf("got %+v, want 4 %% of a disk to move", r)
	}
	s.settle()
	if s.spread() > stopSpread || len(s.c.Balancing) > 0 || Rebalancing(s.c)["p"].Pending {
		t.Errorf("rebalancing ends at a spread of %.3f, balancing: %v", s.spread(), s.c.Balancing)
	}
}

// TestRebalancingCountsOwed: reserved space is spread like data, but its progress counts only the bytes to copy.
func TestRebalancingCountsOwed(t *testing.T) {
	s := newSim(t, 1, 3, 40)
	s.grow(3, 3)
	s.start(0.1)
	for _, set := range s.sets {
		s.owe(set, 7*set.Bytes)
	}
	s.grow(6, 3)
	promised := float64(Rebalancing(s.c)["p"].Bytes)
	s.settle()
	if promised < 0.8*s.copied || promised > 1.2*s.copied {
		t.Errorf("%.0f bytes were to be copied, but %.0f were", promised, s.copied)
	}
	for _, d := range s.members() {
		if share := float64(s.taken(d)) / diskBytes; math.Abs(share-0.4) > promisedSpread/2 {
			t.Errorf("%.3f of chunkserver %d is taken", share, d.ID)
		}
	}
}

// TestSwap: no single move helps, because every copyset is larger than the difference.
func TestSwap(t *testing.T) {
	s := newSim(t, 1, 1, 2)
	s.grow(2, 2)
	s.settle()
	for _, set := range s.sets {
		s.write(set, diskBytes/100*(14+7*uint64(set.LeaderOn)))
	}
	s.settle()
	if s.moves != 2 || s.spread() > 0.001 {
		t.Errorf("%d moves, spread %.3f", s.moves, s.spread())
	}
}

// TestPlanIsLinear compares the CPU time of plans for two sizes of a cluster in which every copyset needs a repair.
func TestPlanIsLinear(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a large cluster")
	}
	cost := func(disks int) time.Duration {
		s := newSim(t, 1, 3, 100)
		s.grow(disks, disks)
		s.start(0.4)
		s.setReplicas(5)
		least := time.Duration(math.MaxInt64)
		for range 5 {
			s.resetCounters()
			s.round()
			least = min(least, s.cpu)
		}
		return least
	}
	small, large := cost(100), cost(1000)
	t.Logf("a plan takes %v for 100 disks, and %v for 1,000", small, large)
	if large > 50*small {
		t.Errorf("ten times the disks take %d times as long", large/small)
	}
}
