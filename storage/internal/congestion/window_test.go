package congestion

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

var mibWrite = Request{Cost: Min, Write: true, Large: true}

// path is a bottleneck that serves requests first in, first out, and the rest of their way.
type path struct {
	// service is the mean time of a request in the bottleneck, and latency the time outside it. Both vary by ±50 %.
	service, latency time.Duration
	shared           bool

	now, free time.Duration
	rnd       *rand.Rand
	clients   []*client
	flight    []flying // by done
}

// client always has requests waiting.
type client struct {
	Window
	// clock is how far its clock is ahead.
	clock time.Duration
	load  int64
	done  int
}

type flying struct {
	*client
	sent, done time.Duration
}

func (p *path) add(clock time.Duration) { p.clients = append(p.clients, &client{clock: clock}) }

func (p *path) vary(d time.Duration) time.Duration {
	if p.rnd == nil {
		p.rnd = rand.New(rand.NewPCG(1, 2))
	}
	return d/2 + time.Duration(p.rnd.Int64N(int64(d)+1))
}

// run returns the share of d in which the bottleneck was busy, and the mean delay.
func (p *path) run(d time.Duration) (busy float64, delay time.Duration) {
	for _, c := range p.clients {
		c.done = 0
	}
	n := 0
	for end := p.now + d; p.now < end; n++ {
		for _, c := range p.clients {
			for ; c.load+Min <= c.Size(p.now+c.clock); c.load += Min {
				p.free = max(p.free, p.now) + p.vary(p.service)
				f := flying{c, p.now, p.free + p.vary(p.latency)}
				at, _ := slices.BinarySearchFunc(p.flight, f, func(a, b flying) int { return int(a.done - b.done) })
				p.flight = slices.Insert(p.flight, at, f)
			}
			c.Full()
		}
		f := p.flight[0]
		p.flight = p.flight[1:]
		p.now = f.done
		f.load -= Min
		f.client.done++
		f.Done(mibWrite, f.sent+f.clock, f.done+f.clock, p.shared)
		delay += f.done - f.sent
	}
	return float64(n) * float64(p.service) / float64(d), delay / time.Duration(n)
}

// TestFillsThePath: whatever the bandwidth and latency, the bottleneck is kept busy, and the delay does not creep up.
func TestFillsThePath(t *testing.T) {
	for name, c := range map[string]struct {
		path
		links    int
		busy     float64
		delayMax time.Duration
	}{
		"slow network":              {path{service: 9 * ms, latency: 2 * ms}, 1, 0.97, 80 * ms},
		"slow network, shared":      {path{service: 9 * ms, latency: 2 * ms, shared: true}, 1, 0.8, 20 * ms},
		"three links":               {path{service: 9 * ms, latency: 2 * ms}, 3, 0.97, 200 * ms},
		"three links, shared":       {path{service: 9 * ms, latency: 2 * ms, shared: true}, 3, 0.97, 60 * ms},
		"fast and far":              {path{service: ms / 2, latency: 20 * ms}, 1, 0.95, 80 * ms},
		"fast and far, shared":      {path{service: ms / 2, latency: 20 * ms, shared: true}, 1, 0.9, 50 * ms},
		"fast, three links, shared": {path{service: ms / 2, latency: 2 * ms, shared: true}, 3, 0.9, 6 * ms},
	} {
		for range c.links {
			c.add(0)
		}
		c.run(2 * time.Second)
		for range 4 {
			if busy, delay := c.run(2 * period); busy < c.busy || delay > c.delayMax {
				t.Errorf("%s, until %v: %.2f busy, delay %v", name, c.now, busy, delay)
			}
		}
	}
}

// TestLatecomers: clients that find a queue get at least 60 % of an equal share, and do not lengthen it, even if
// their clocks differ a little.
func TestLatecomers(t *testing.T) {
	for shared, delayMax := range map[bool]time.Duration{false: 100 * ms, true: 25 * ms} {
		p := path{service: ms, latency: 5 * ms, shared: shared}
		for i := range time.Duration(4) {
			p.add(i * 2 * ms)
			p.run(1300 * ms)
		}
		p.run(2 * period)
		busy, delay := p.run(4 * period)
		var done []int
		for _, c := range p.clients {
			done = append(done, c.done)
		}
		t.Log(shared, busy, delay, done)
		if busy < 0.9 || delay > delayMax || float64(slices.Min(done)) < 0.6*float64(4*period/ms)/4 {
			t.Errorf("shared %v: %.2f busy, delay %v, responses %v", shared, busy, delay, done)
		}
	}
}

// TestWrongClocks: clients that never drain together still keep the queue bounded.
func TestWrongClocks(t *testing.T) {
	p := path{service: 3 * ms, latency: 2 * ms}
	for i := range time.Duration(5) {
		p.add(i * time.Second)
	}
	p.run(10 * period)
	if _, delay := p.run(2 * period); delay > targetMax*5/4 {
		t.Errorf("delay %v", delay)
	}
}

// TestFollowsChanges: the window shrinks within seconds when the path slows down or another volume appears, and
// recovers from a longer latency within two periods.
func TestFollowsChanges(t *testing.T) {
	p := path{service: ms, latency: 2 * ms}
	p.add(0)
	p.run(period + time.Second)
	p.service = 10 * ms
	p.run(5 * time.Second)
	if _, delay := p.run(time.Second); delay > 80*ms {
		t.Errorf("slower: delay %v", delay)
	}
	p.service = ms
	p.shared = true
	p.run(time.Second / 2)
	if _, delay := p.run(time.Second); delay > 8*ms {
		t.Errorf("shared: delay %v", delay)
	}
	p.latency = 30 * ms
	p.run(2*period + 2*time.Second)
	if busy, _ := p.run(period); busy < 0.85 {
		t.Errorf("farther: %.2f busy", busy)
	}
}

// TestSmallWritesCount: slow small writes keep the window small although the large ones meet their target, but only if
// several volumes are in use.
func TestSmallWritesCount(t *testing.T) {
	small := Request{Cost: 20 << 10, Write: true}
	for _, c := range []struct {
		delay         time.Duration
		shared, grows bool
	}{{ms, true, true}, {4 * ms, true, false}, {4 * ms, false, true}} {
		var w Window
		w.Done(small, time.Second, time.Second+ms/2, c.shared)
		for now := 2 * time.Second; now < 3*time.Second; now += 10 * ms {
			w.Full()
			w.Done(small, now, now+c.delay, c.shared)
			w.Done(mibWrite, now, now+5*ms, c.shared)
		}
		if size := w.Size(3 * time.Second); (size >= 2*Min) != c.grows {
			t.Errorf("%+v: size %d", c, size)
		}
	}
}

// TestGrowsOnlyWhenFull: a window that is not the limit stays small, so a burst finds no large one.
func TestGrowsOnlyWhenFull(t *testing.T) {
	var w Window
	for now := time.Second; now < 2*time.Second; now += ms {
		w.Done(mibWrite, now, now+ms, false)
	}
	if got := w.Size(2 * time.Second); got != Min {
		t.Errorf("size %d", got)
	}
}
