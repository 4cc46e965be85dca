package qos

import (
	"math"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestSharesFollowDemand: unused share goes to the gateways that want it, and the sum never exceeds the limit meanwhile.
func TestSharesFollowDemand(t *testing.T) {
	phases(t, time.Second, []float64{greedy, 0, 0}, func(w *world, g []*gateway) {
		w.run(2 * time.Second)
		w.neverExceeds()
		w.want("one busy gateway", 2*time.Second, 0.95, 0, 0)
		g[0].demand = 0
		g[1].demand = greedy
		w.want("the host has moved", 5*time.Second, 0, 0.95, 0)
		g[0].demand, g[2].demand = greedy, greedy
		w.want("all are busy", 5*time.Second, 0.333, 0.333, 0.333)
		g[0].demand = 0.1 * iops
		w.want("one wants little", 4*time.Second, 0.1, 0.445, 0.445)
		g[0].demand = 0.6 * iops
		g[1].demand = 0.2 * iops
		g[2].demand = 0.05 * iops
		w.want("the limit covers all", 5*time.Second, 0.6, 0.2, 0.05)
		if limited := w.shares.Limited(w.now).Of(7); limited != 0 {
			t.Fatalf("limited for %v of the time", limited)
		}
	})
}

// TestSharesOfGatewaysThatComeAndGo: the share of a gateway without sessions, or of a silent one, goes to the others.
func TestSharesOfGatewaysThatComeAndGo(t *testing.T) {
	phases(t, time.Second, []float64{greedy, greedy}, func(w *world, g []*gateway) {
		w.want("both", 2*time.Second, 0.5, 0.5)
		g[1].away = true
		w.want("logout", 2*time.Second, 1, 0)
		w.start(g[1])
		w.run(2 * time.Second)
		w.neverExceeds()
		w.want("login", time.Second, 0.5, 0.5)
		g[0].stopped = true
		w.run(time.Second)
		if g[1].share > 0.5 {
			t.Fatal("a late report has cost a gateway its share")
		}
		w.want("stall", silenceMax, 0, 1)
		g[0].stopped = false
		w.each = func() {}
		w.run(2 * time.Second)
		w.neverExceeds()
		w.want("resume", 2*time.Second, 0.5, 0.5)
		g[0].stopped = true
		w.shares.Release(g[0].id)
		w.want("shutdown", time.Second, 0, 1)
	})
}

// TestSharesInFailover: a new metaserver does not give away the share of a gateway that has not found it yet.
func TestSharesInFailover(t *testing.T) {
	phases(t, time.Second, []float64{greedy, 0}, func(w *world, g []*gateway) {
		w.run(5 * time.Second)
		w.neverExceeds()
		w.shares = nil
		g[1].demand = greedy
		w.want("no metaserver", time.Second, 0.95, 0.05)
		w.shares = NewShares(w.now)
		g[0].cutOff = true
		w.run(2 * time.Second)
		g[0].cutOff = false
		w.want("a new metaserver", 5*time.Second, 0.5, 0.5)
	})
}

// TestSharesWithLostResponses: a share that a gateway keeps reporting is not given to another one.
func TestSharesWithLostResponses(t *testing.T) {
	phases(t, time.Second, []float64{greedy, 0}, func(w *world, g []*gateway) {
		w.run(5 * time.Second)
		g[0].deaf = true
		g[1].demand = greedy
		w.run(5 * time.Second)
		w.neverExceeds()
		w.want("lost responses", 0, 0.95, 0.05)
		g[0].deaf = false
		w.want("responses again", 4*time.Second, 0.5, 0.5)
	})
}

// TestSharedBurst: the whole burst is available on any one gateway, and only once for all.
func TestSharedBurst(t *testing.T) {
	const burst, span = 60, 10
	for _, demands := range [][]float64{{greedy, 0, 0}, {greedy, greedy, 0}, {greedy, greedy, greedy}} {
		phases(t, burst*time.Second, []float64{0, 0, 0}, func(w *world, g []*gateway) {
			w.run(2 * burst * time.Second)
			for i, d := range demands {
				g[i].demand = d
			}
			got := w.run(span * time.Second)
			if seconds := (got[0] + got[1] + got[2]) * span; seconds < 0.9*(burst+span) || seconds > burst+span+0.01 {
				t.Fatalf("demands %v: %.1f s of the limit in %d s, with a burst of %d s", demands, seconds, span, burst)
			}
		})
	}
}

// TestSharesAtRandom changes one thing at a time. The sum is too high for at most 2 s, and only after a gateway has come
// with a share of its own. No gateway stays below the share of an idle one, and no tokens are created.
func TestSharesAtRandom(t *testing.T) {
	seeds := uint64(300)
	if testing.Short() {
		seeds = 20
	}
	for seed := range seeds {
		n := 2 + int(seed%5)
		w := newWorld(t, seed, time.Duration(1+seed%3*10)*time.Second, make([]float64, n)...)
		began := w.now
		arrived := w.now
		starved := make([]time.Duration, n)
		arrivals := 1.0
		w.each = func() {
			total := 0.0
			for i, g := range w.gateways {
				starved[i] += tick
				if g.stopped || g.away || g.share >= 0.9*idleShare/float64(n-1) {
					starved[i] = 0
				}
				total += g.total
				if starved[i] > 2*silenceMax+2*time.Second { // a failover, and a share that a stopped gateway holds
					t.Fatalf("seed %d: gateway %d has had a share of %v for %v", seed, g.id, g.share, starved[i])
				}
			}
			if w.held() > 1+1e-6 && w.now.Sub(arrived) > 2*time.Second {
				t.Fatalf("seed %d: the shares add up to %v, %v after a gateway came", seed, w.held(), w.now.Sub(arrived))
			}
			if most := iops * (w.now.Sub(began).Seconds() + arrivals); total > most {
				t.Fatalf("seed %d: %v commands, but the limit allows %v", seed, total, most)
			}
		}
		for range 40 {
			switch g := w.gateways[w.rand.IntN(n)]; w.rand.IntN(10) {
			case 0:
				g.stopped = true
			case 1:
				g.away = true
			case 2, 3:
				if g.stopped && !g.away {
					g.stopped = false
				} else {
					w.start(g)
				}
				arrived = w.now
				arrivals++
			case 4:
				if w.now.Sub(w.shares.began) > 10*time.Second && w.now.Sub(arrived) > 2*time.Second {
					w.shares = NewShares(w.now)
				}
			default:
				g.demand = []float64{0, greedy, w.rand.Float64() * iops}[w.rand.IntN(3)]
			}
			w.run(time.Duration(w.rand.IntN(5000)) * time.Millisecond)
		}
	}
}

// TestReport: the two rates are independent, invalid numbers do no harm, and nothing is kept for unlimited volumes.
func TestReport(t *testing.T) {
	now := time.Unix(1e9, 0)
	s := NewShares(now.Add(-time.Hour))
	limits := map[layout.VolumeID]Limit{1: {IOPS: 1000, BytesPerSecond: 100 << 20}, 2: {Weight: 5}}
	report := func(gateway uint64, span time.Duration, volumes ...Usage) []Share {
		r := Report{Gateway: gateway, Span: span, Volumes: volumes}
		return s.Report(now, r, func(id layout.VolumeID) Limit { return limits[id] })
	}
	idle := &BucketUsage{}
	small := Usage{Volume: 1, Commands: &BucketUsage{Used: 1000}, Bytes: idle, Limited: time.Second / 4}
	large := Usage{Volume: 1, Commands: idle, Bytes: &BucketUsage{Used: 100 << 20}, Limited: time.Second / 2}
	var a, b Share
	for range 3 {
		a, b = report(1, time.Second, small)[0], report(2, time.Second, large)[0]
	}
	if a.Commands.Share < 0.94 || b.Bytes.Share < 0.94 {
		t.Errorf("%v and %v", a, b)
	}
	if l := s.Limited(now); l.Of(1) != 0.5 || l[1][1] != 0.25 || s.Limited(now.Add(time.Minute)).Of(1) != 0 {
		t.Errorf("limited: %v", l)
	}
	for _, share := range []float64{math.NaN(), math.Inf(1), -1} {
		u := &BucketUsage{Share: share, Used: math.MaxUint64, Waiting: math.MaxUint64, Limited: time.Hour, Returned: math.MaxUint64}
		got := report(3, 0, Usage{Volume: 1, Commands: u}, Usage{Volume: 2, Commands: u}, Usage{Volume: 9})
		if c := got[0].Commands; len(got) != 1 || !(c.Share >= 0 && c.Share <= 1) || c.Saved > 1000 || got[0].Bytes != nil {
			t.Errorf("a share of %v: %v", share, got)
		}
	}
	now = now.Add(time.Minute)
	delete(limits, 1)
	if got := report(1, time.Second, small); len(got)+len(s.mu.volumes)+len(s.mu.gateways) != 0 {
		t.Errorf("after the removal of the limit: %v, %v, %v", got, s.mu.volumes, s.mu.gateways)
	}
}

// BenchmarkReport measures one report of one of four gateways that each serve 10,000 volumes with both limits.
func BenchmarkReport(b *testing.B) {
	now := time.Unix(1e9, 0)
	s := NewShares(now.Add(-time.Hour))
	r := Report{Span: time.Second}
	for id := range uint64(10_000) {
		u := &BucketUsage{Share: 0.25, Used: id}
		r.Volumes = append(r.Volumes, Usage{Volume: layout.VolumeID(id), Commands: u, Bytes: u})
	}
	b.ReportAllocs()
	for b.Loop() {
		r.Gateway = r.Gateway%4 + 1
		s.Report(now, r, func(layout.VolumeID) Limit { return Limit{IOPS: 5000, BytesPerSecond: 200 << 20} })
	}
}
