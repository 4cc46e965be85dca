package qos

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	tick = 20 * time.Millisecond
	// iops is the limit of the model's volume, and greedy the demand of a host that is never satisfied.
	iops, greedy = 10_000, 1e6
)

// world simulates the gateways of one volume with an IOPS limit, and the metaserver.
type world struct {
	t        *testing.T
	rand     *rand.Rand
	now      time.Time
	limit    Limit
	shares   *Shares // nil without a metaserver
	gateways []*gateway
	// each is called after every tick.
	each func()
}

// gateway follows api/meta/v1/limit.proto, without the lowest rate: the tests see what the metaserver gives.
type gateway struct {
	id uint64
	// demand is what the hosts ask for per second.
	demand float64
	// stopped neither serves nor reports. cutOff serves without reporting. deaf loses the responses. away has no session.
	stopped, cutOff, deaf, away bool

	share, tokens, used, returned, total float64
	limited                              time.Duration
	waits                                bool
	reported                             time.Time
}

// newWorld returns a world in which the limit has just been set, with a gateway for each demand.
func newWorld(t *testing.T, seed uint64, burst time.Duration, demands ...float64) *world {
	w := &world{t: t, rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), each: func() {}}
	w.limit, w.shares = Limit{IOPS: iops, BurstMs: uint32(burst.Milliseconds())}, NewShares(w.now.Add(-time.Hour))
	for i, d := range demands {
		w.gateways = append(w.gateways, &gateway{id: uint64(i + 1), demand: d})
	}
	for _, g := range w.gateways {
		w.start(g)
	}
	return w
}

// start gives a gateway its initial share, and a random time for its reports.
func (w *world) start(g *gateway) {
	*g = gateway{id: g.id, demand: g.demand, total: g.total, share: 1 / float64(len(w.gateways))}
	g.reported = w.now.Add(-tick * time.Duration(w.rand.IntN(int(time.Second/tick))))
}

func (w *world) capacity(g *gateway) float64 { return g.share * iops * w.limit.burst().Seconds() }

func (w *world) serve(g *gateway) {
	asked := g.demand * tick.Seconds()
	have := g.tokens + g.share*iops*tick.Seconds()
	used := min(asked, have)
	g.tokens = min(have-used, w.capacity(g))
	g.used += used
	g.total += used
	g.waits = used < asked
	if g.waits {
		g.limited += tick
	}
}

func (w *world) report(g *gateway) {
	u := &BucketUsage{Share: g.share, Used: uint64(g.used), Limited: g.limited, Returned: uint64(g.returned)}
	if g.waits {
		u.Waiting = 16
	}
	r := Report{Gateway: g.id, Span: w.now.Sub(g.reported)}
	if !g.away {
		r.Volumes = []Usage{{Volume: 7, Commands: u, Limited: u.Limited}}
	}
	g.used = 0
	g.limited = 0
	g.returned = 0
	g.reported = w.now
	if w.shares == nil || g.cutOff {
		return
	}
	reply := w.shares.Report(w.now, r, func(layout.VolumeID) Limit { return w.limit })
	if g.away || g.deaf {
		return
	}
	got := reply[0].Commands
	g.share = got.Share
	g.returned = max(g.tokens-w.capacity(g), 0)
	g.tokens = min(g.tokens-g.returned+float64(got.Saved), w.capacity(g))
}

// run advances the time, and returns each gateway's throughput as a fraction of the limit.
func (w *world) run(d time.Duration) []float64 {
	out := make([]float64, len(w.gateways))
	for range d / tick {
		w.now = w.now.Add(tick)
		for i, g := range w.gateways {
			if g.stopped {
				continue
			}
			before := g.total
			if !g.away {
				w.serve(g)
				out[i] += (g.total - before) / iops / d.Seconds()
			}
			if w.now.Sub(g.reported) >= time.Second {
				w.report(g)
			}
		}
		w.each()
	}
	return out
}

// held returns the sum of the shares of the gateways that serve.
func (w *world) held() (sum float64) {
	for _, g := range w.gateways {
		if !g.stopped && !g.away {
			sum += g.share
		}
	}
	return sum
}

// neverExceeds fails the test if the shares exceed the limit at any later time.
func (w *world) neverExceeds() {
	w.each = func() {
		if sum := w.held(); sum > 1+1e-6 {
			w.t.Fatalf("the shares add up to %v", sum)
		}
	}
}

// want waits for after, and then checks the throughput of the next 10 s to within 2 % of the limit.
func (w *world) want(what string, after time.Duration, want ...float64) {
	w.t.Helper()
	w.run(after)
	got := w.run(10 * time.Second)
	for i := range want {
		if math.Abs(got[i]-want[i]) > 0.02 {
			w.t.Fatalf("%s: throughput %.3f, want %.3f", what, got, want)
		}
	}
}

// phases runs a scenario with different times for the gateways' reports.
func phases(t *testing.T, burst time.Duration, demands []float64, scenario func(w *world, g []*gateway)) {
	for seed := range uint64(10) {
		w := newWorld(t, seed, burst, demands...)
		scenario(w, w.gateways)
	}
}
