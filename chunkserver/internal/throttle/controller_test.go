package throttle

import (
	"testing"
	"time"
)

const (
	us = time.Microsecond
	// fast is a step on a disk that copies 500 MiB/s.
	fast = 2 * ms
)

// The loads. A rebuild at full speed adds up to two steps to each request.
var (
	idle = load{}
	// unharmed spends so long elsewhere that it hardly notices.
	unharmed = load{rate: 50, service: 100 * us, elsewhere: 20 * ms}
	heavy    = load{rate: 2000, service: 250 * us, elsewhere: 500 * us}
	// sensitive is delayed by any step that it meets.
	sensitive = load{rate: 1000, service: 100 * us, elsewhere: 100 * us}
	saturated = load{rate: 1000, service: 850 * us, elsewhere: 500 * us}
)

// TestController: hosts see at most twice the latency that they would without a rebuild, which still gets what they
// leave. A scenario has a load before the rebuild, and one during it that is measured after settle.
func TestController(t *testing.T) {
	for name, x := range map[string]struct {
		step           time.Duration
		servers        int
		before, first  load
		during         load
		settle, period time.Duration
		share          float64
		harmless       bool // the load is too light to be protected
	}{
		"idle":                     {during: idle, share: 0.99},
		"hosts stop":               {before: heavy, first: heavy, during: idle, settle: 3 * time.Second, share: 0.99},
		"one request per second":   {during: load{rate: 0.7, service: 100 * us}, settle: time.Minute, share: 0.7, harmless: true},
		"light and unharmed":       {before: unharmed, first: unharmed, during: unharmed, share: 0.9},
		"unharmed, in the middle":  {during: unharmed, settle: 30 * time.Second, share: 0.9},
		"heavy":                    {before: heavy, first: heavy, during: heavy, share: 0.1},
		"heavy, in the middle":     {during: heavy, settle: 2 * time.Second, share: 0.1},
		"no drift":                 {before: heavy, first: heavy, during: heavy, settle: 3 * time.Minute, share: 0.1},
		"becomes more sensitive":   {before: saturated, first: saturated, during: sensitive, settle: 20 * time.Second, share: 0.007},
		"becomes slower by itself": {before: sensitive, first: sensitive, during: unharmed, settle: 100 * time.Second, share: 0.9},
		"another class appears": {
			before: sensitive, first: sensitive, settle: time.Minute, share: 0.9,
			during: load{rate: 50, service: 100 * us, elsewhere: 20 * ms, class: LargeWrite},
		},
		"a slow disk": {
			step: 8 * ms, before: load{rate: 60, service: 8 * ms}, first: load{rate: 60, service: 8 * ms}, during: load{rate: 60, service: 8 * ms},
			period: 5 * time.Minute, share: 0.2,
		},
		"three chunkservers share the bottleneck": {servers: 3, during: heavy, settle: time.Minute, share: 0.1},
	} {
		t.Run(name, func(t *testing.T) {
			seeds := uint64(5)
			if testing.Short() {
				seeds = 1
				if x.during == heavy { // the most expensive to simulate
					x.settle = min(x.settle, 30*time.Second)
				}
			}
			for seed := range seeds {
				step, period := max(x.step, fast), max(x.period, 30*time.Second)
				alone := newModel(seed, step, 0).run(period, x.during)
				m := newModel(seed, step, max(x.servers, 1))
				m.most = time.Second / 2 * time.Duration(len(m.servers)) // 4 MiB/s in all
				m.run(10*time.Second, x.before)
				m.rebuild()
				m.run(17*time.Second, x.first)
				m.run(x.settle, x.during)
				got := m.run(period, x.during)
				if seed == 0 {
					t.Logf("alone %+v, with the rebuild %+v", alone, got)
				}
				if got.share < x.share || !x.harmless && (got.p99 > 2*alone.p99 || got.p50 > 2*alone.p50) {
					t.Errorf("seed %d: %+v, want a share of %.3f and at most twice %+v", seed, got, x.share, alone)
				}
			}
		})
	}
}

// TestControllerFromTheStart: a short rebuild under load does not begin at full speed.
func TestControllerFromTheStart(t *testing.T) {
	m := newModel(1, fast, 1)
	alone := m.run(10*time.Second, heavy)
	m.rebuild()
	if got := m.run(3*time.Second, heavy); got.p99 > 2*alone.p99 {
		t.Errorf("%+v, alone %+v", got, alone)
	}
}

// TestControllerRateMin: each transfer keeps its minimum rate whatever the harm, holds included, and gets no more.
func TestControllerRateMin(t *testing.T) {
	for _, rate := range []float64{8, 32, 128} {
		m := newModel(1, fast, 1)
		m.most = time.Duration(float64(time.Second) / rate)
		m.run(10*time.Second, sensitive)
		m.rebuild()
		m.run(10*time.Second, sensitive)
		if got := m.run(30*time.Second, sensitive).rate / 2; got < 0.99*rate || got > 1.05*rate {
			t.Errorf("%.1f MiB/s each with a minimum of %.0f", got, rate)
		}
		m.run(3*time.Second, idle)
		if got := m.run(time.Second, idle); got.share < 0.99 {
			t.Errorf("without hosts: %+v", got)
		}
	}
	m := newModel(1, fast, 1)
	m.most = 0
	m.rebuild()
	if got := m.run(30*time.Second, sensitive); got.share < 0.88 { // the hosts take a tenth
		t.Errorf("with the throttle lifted: %+v", got)
	}
}
