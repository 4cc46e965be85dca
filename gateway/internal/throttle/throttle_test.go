package throttle

import (
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/gateway/internal/throttle/throttletest"
)

const mib = 1 << 20

var lowest = Limit{PerSecond: Cost{100, 10 * mib}, Burst: time.Second}

func newLimiter(limit Limit) (*Limiter, *throttletest.Clock) {
	clock := new(throttletest.Clock)
	l := New(clock)
	l.SetLimit(limit, 1)
	return l, clock
}

// load keeps requests of one cost outstanding on a flow of its own.
type load struct {
	done    int
	longest time.Duration
}

func startLoad(l *Limiter, depth int, cost Cost) *load {
	w := &load{}
	f := l.NewFlow()
	for range depth {
		r := &Request{}
		since := time.Duration(0)
		next := func() {
			for since = l.clock.Now(); f.Limited(); w.done++ {
				r.Reset()
				r.Add(f, cost)
				if !r.Submit(false) {
					return
				}
			}
		}
		r.Wake = func() {
			w.done++
			w.longest = max(w.longest, l.clock.Now()-since)
			next()
		}
		next()
	}
	return w
}

func submit(f *Flow, cost Cost, first bool) *Request {
	r := &Request{Wake: func() {}}
	r.Add(f, cost)
	r.Submit(first)
	return r
}

func near(t *testing.T, what string, got, want int) {
	t.Helper()
	if math.Abs(float64(got-want)) > 2+0.01*float64(want) {
		t.Errorf("%s: %d, want about %d", what, got, want)
	}
}

// TestRate: in 20 s a load gets 21 s of the tighter limit, because the bucket starts full.
func TestRate(t *testing.T) {
	for name, c := range map[string]struct {
		limit, cost Cost
		want        int
	}{
		"commands":               {lowest.PerSecond, Cost{1, 4096}, 2100},
		"bytes":                  {lowest.PerSecond, Cost{1, mib}, 210},
		"larger than the bucket": {lowest.PerSecond, Cost{1, 30 * mib}, 7},
		"only commands":          {Cost{100, 0}, Cost{1, 8 * mib}, 2100},
		"only bytes":             {Cost{0, 10 * mib}, Cost{256, 64 << 10}, 3360},
		"faster than the alarm":  {Cost{5000, 0}, Cost{1, 4096}, 105000},
	} {
		l, clock := newLimiter(Limit{PerSecond: c.limit})
		w := startLoad(l, 4, c.cost)
		clock.Advance(20 * time.Second)
		near(t, name, w.done, c.want)
		if got := l.Status().Limited; got < 19*time.Second {
			t.Errorf("%s: limited for %v", name, got)
		}
	}
}

// TestBurst: tokens are saved for the burst, but only with a share, and a stalled gateway saves no more.
func TestBurst(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*Limiter, *throttletest.Clock)
		want    int
	}{
		"no share": {func(_ *Limiter, c *throttletest.Clock) { c.Advance(time.Hour) }, 100},
		"partly saved": {func(l *Limiter, c *throttletest.Clock) {
			l.SetShare(Commands, Share{Fraction: 1})
			c.Advance(9 * time.Second)
		}, 1000},
		"stalled": {func(l *Limiter, c *throttletest.Clock) {
			l.SetShare(Commands, Share{Fraction: 0.5})
			c.Stall(time.Hour)
		}, 3000},
		"saved elsewhere": {func(l *Limiter, _ *throttletest.Clock) { l.SetShare(Commands, Share{0.5, 1 << 40}) }, 3000},
		"given up": {func(l *Limiter, _ *throttletest.Clock) {
			l.SetShare(Commands, Share{1, 6000})
			l.GiveUp(0.5)
		}, 50},
	} {
		l, clock := newLimiter(Limit{Cost{100, 0}, time.Minute})
		c.prepare(l, clock)
		near(t, name, startLoad(l, 1, Cost{1, 0}).done, c.want)
	}
}

// TestShares: a share holds until the next, follows the limit, and never stops a volume. Usage has what the metaserver
// needs to divide the limit.
func TestShares(t *testing.T) {
	l, clock := newLimiter(Limit{Cost{1000, 100 * mib}, time.Second})
	l.SetShare(Commands, Share{Fraction: 0.25})
	w := startLoad(l, 3, Cost{1, 4096})
	clock.Advance(time.Second)
	u := l.Usage()
	if c, b := u.Buckets[Commands], u.Buckets[Bytes]; c.Returned != 750 || c.Waiting != 3 || c.Share != 0.25 || c.Used != uint64(w.done) ||
		c.Limited != time.Second || u.Limited != time.Second || b.Limited != 0 || b.Used != 4096*c.Used {
		t.Errorf("%+v", u)
	}
	u = l.Usage()
	if u.Limited != 0 || u.Buckets[Commands].Used != 0 || u.Buckets[Commands].Returned != 0 {
		t.Errorf("reported twice: %+v", u)
	}
	for _, step := range []struct {
		name string
		do   func()
		want int
	}{
		{"no news", func() {}, 2500},
		{"another limit", func() { l.SetLimit(Limit{PerSecond: Cost{2000, 0}}, 0.5) }, 5000},
		{"no share", func() { l.SetShare(Commands, Share{}) }, 100},
		{"not a number", func() { l.SetShare(Commands, Share{Fraction: math.NaN()}) }, 100},
		{"all", func() { l.SetShare(Commands, Share{Fraction: 7}) }, 20000},
	} {
		w.done = 0
		step.do()
		clock.Advance(10 * time.Second)
		near(t, step.name, w.done, step.want)
	}
	w.done = 0
	l.SetLimit(Limit{}, 1)
	if w.done != 3 {
		t.Errorf("removing the limit released %d of 3 requests", w.done)
	}
}

// TestFairness: neither a deep queue nor large requests get a session more, and a light one waits for a few pieces.
func TestFairness(t *testing.T) {
	l, clock := newLimiter(lowest)
	deep := startLoad(l, 128, Cost{1, mib})
	large := startLoad(l, 16, Cost{1, 8 * mib})
	light := startLoad(l, 2, Cost{1, 4096})
	deep.done = 0
	clock.Advance(time.Minute)
	near(t, "MiB of the deep queue", deep.done, 8*large.done+deep.done%8)
	if light.done < 600 || light.longest > 250*time.Millisecond || deep.done < 250 {
		t.Errorf("the light session: %+v; the deep one: %+v", light, deep)
	}
	late := startLoad(l, 128, Cost{1, mib}) // has saved nothing by being idle
	deep.done = 0
	clock.Advance(30 * time.Second)
	near(t, "a later session", late.done, deep.done)
}

// TestCount: requests that never wait are charged, but cannot starve the others or leave an endless debt.
func TestCount(t *testing.T) {
	for perStep, want := range map[int]int{2: 1600, 1000: 1000} {
		l, clock := newLimiter(lowest)
		w := startLoad(l, 4, Cost{1, 0})
		f := l.NewFlow()
		w.done = 0
		for range 200 {
			var r Request
			r.Add(f, Cost{uint64(perStep), 0})
			r.Count()
			clock.Advance(100 * time.Millisecond)
		}
		near(t, "beside counted requests", w.done, want)
		clock.Advance(2 * WaitMax)
		w.done = 0
		clock.Advance(time.Second)
		near(t, "after the debt", w.done, 100)
	}
}

func TestRequest(t *testing.T) {
	l, clock := newLimiter(lowest)
	other := New(clock)
	other.SetLimit(Limit{PerSecond: Cost{0, 20 * mib}}, 1)
	f := l.NewFlow()
	both := &Request{Wake: func() {}}
	both.Add(f, Cost{1, 20 * mib})
	both.Add(other.NewFlow(), Cost{1, 100 * mib})
	both.Submit(false)
	withdrawn := submit(f, Cost{1, 500 * mib}, false)
	last := submit(f, Cost{1, mib}, false)
	first := submit(f, Cost{1, mib}, true)
	clock.Advance(150 * time.Millisecond)
	if !first.Granted() || last.Granted() || withdrawn.Affordable() || !last.Affordable() {
		t.Error("the request for the head of the queue is not the first, or 50 s of debt are affordable")
	}
	withdrawn.Reset()
	clock.Advance(2 * time.Second)
	if !last.Granted() || both.Granted() {
		t.Error("a withdrawn request still waits, or one does not wait for its second volume")
	}
	both.Force()
	if !both.Granted() || other.Status().Overruns != 1 || l.Status().Overruns != 0 {
		t.Errorf("after Force: %+v, %+v", l.Status(), other.Status())
	}
	if u := other.Usage().Buckets[Bytes]; u.Used != 100*mib || u.Waiting != 0 {
		t.Errorf("%+v", u)
	}
}

// TestRandom checks invariants 1 and 2 while requests come and go, shares change and the gateway stalls.
func TestRandom(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		l, clock := newLimiter(lowest)
		flows := []*Flow{l.NewFlow(), l.NewFlow(), l.NewFlow()}
		var all []*Request
		for range 300 {
			switch rng.IntN(8) {
			case 0:
				l.SetShare(Unit(rng.IntN(2)), Share{Fraction: float64(rng.IntN(3)) / 2})
			case 1:
				clock.Stall(time.Duration(rng.IntN(2000)) * time.Millisecond)
			case 2:
				for _, r := range all[rng.IntN(len(all)+1):] {
					r.Reset()
				}
			case 3, 4:
				clock.Advance(time.Duration(rng.IntN(300)) * time.Millisecond)
				l.lock()
				if l.mu.queues.Len() > 0 && l.mu.alarm > l.mu.now+max(l.mu.buckets[0].opensIn(), l.mu.buckets[1].opensIn())+2*alarmMin {
					t.Fatalf("seed %d: the alarm is late", seed)
				}
				l.mu.Unlock()
			default:
				all = append(all, submit(flows[rng.IntN(3)], Cost{1 + rng.Uint64N(20), rng.Uint64N(4 * mib)}, rng.IntN(5) == 0))
			}
		}
		for u, b := range l.Usage().Buckets {
			if most := float64(b.Limit)*(clock.Now().Seconds()+1) + float64(pieceMax[u]); float64(b.Used) > most {
				t.Errorf("seed %d: %d tokens used of %.0f", seed, b.Used, most)
			}
		}
		clock.Advance(time.Hour)
		for _, r := range all {
			if u := l.Usage(); !r.Granted() || u.Buckets[Commands].Waiting+u.Buckets[Bytes].Waiting != 0 {
				t.Fatalf("seed %d: a request waits for ever", seed)
			}
		}
	}
}

type wallClock struct{ start time.Time }

func (c wallClock) Now() time.Duration                { return time.Since(c.start) }
func (wallClock) AfterFunc(d time.Duration, f func()) { time.AfterFunc(d, f) }

// TestConcurrent reuses requests while alarms grant them, for the race detector.
func TestConcurrent(t *testing.T) {
	l := New(wallClock{time.Now()})
	l.SetLimit(Limit{PerSecond: Cost{50000, 0}}, 1)
	submit(l.NewFlow(), Cost{50000, 0}, false)
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			woken := make(chan struct{}, 1)
			f := l.NewFlow()
			r := &Request{Wake: func() {
				select {
				case woken <- struct{}{}:
				default:
				}
			}}
			for i := range 150 {
				r.Add(f, Cost{15, 0})
				for r.Submit(false); i%3 != 0 && !r.Granted(); {
					<-woken
				}
				r.Reset()
			}
		})
	}
	wg.Wait()
	if u := l.Usage().Buckets[Commands]; u.Waiting != 0 {
		t.Errorf("%+v", u)
	}
}
