package direct

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// diskLoad describes hosts and a worker on a disk that serves one request at a time, in the order of arrival.
type diskLoad struct {
	// step is how long a request of the worker takes, and request one of a host.
	step, request time.Duration
	// Each of depth hosts sends a request every interval, or as fast as it can.
	depth    int
	interval time.Duration
	share    uint32
}

// run returns the parts of the disk's time that a worker with 32 requests in flight and the hosts get.
func (l diskLoad) run(t *testing.T) (worker, hosts float64) {
	t.Helper()
	const warmUp, measured = 4 * time.Second, 5 * time.Second
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.share = l.share })
		must(t, w.locate(t.Context(), plain(1<<20).Copysets(), routesStale))
		copyset := plain(1 << 20).Copysets()[0]
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		var steps, requests atomic.Int64
		disk := make(chan struct{}, 1)
		serve := func(d time.Duration, count *atomic.Int64) {
			disk <- struct{}{}
			time.Sleep(d)
			count.Add(1)
			<-disk
		}
		for range 32 {
			wg.Go(func() {
				for ctx.Err() == nil {
					_ = w.replicas.Step(ctx, copyset, func() error { serve(l.step, &steps); return nil }) // fails only with ctx
				}
			})
		}
		for range l.depth {
			wg.Go(func() {
				for next := time.Now(); ctx.Err() == nil; next = next.Add(l.interval) {
					time.Sleep(time.Until(next))
					serve(l.request, &requests)
				}
			})
		}
		for second := time.Duration(0); second < warmUp+measured; second += time.Second {
			time.Sleep(time.Second)
			n := requests.Swap(0)
			w.server(2).load.Store(min(n, 100))
			done := steps.Swap(0)
			if second >= warmUp {
				worker += float64(done) * l.step.Seconds() / measured.Seconds()
				hosts += float64(n) * l.request.Seconds() / measured.Seconds()
			}
		}
	})
	return worker, hosts
}

// TestPace: a worker gets 80 % of a disk beside a light host and 30 % beside a saturating one, which is not starved either.
func TestPace(t *testing.T) {
	const ms, us = time.Millisecond, time.Microsecond
	for name, c := range map[string]struct {
		diskLoad
		worker, hosts float64
	}{
		"idle":                      {diskLoad{step: 2 * ms}, 0.99, 0},
		"20 IOPS":                   {diskLoad{step: 2 * ms, request: 200 * us, depth: 4, interval: 200 * ms}, 0.8, 0.0035},
		"20 IOPS, slow disk":        {diskLoad{step: 8 * ms, request: 4 * ms, depth: 10, interval: 500 * ms}, 0.8, 0.07},
		"20 IOPS, very slow disk":   {diskLoad{step: 50 * ms, request: 4 * ms, depth: 20, interval: time.Second}, 0.8, 0.03},
		"saturated":                 {diskLoad{step: 2 * ms, request: 200 * us, depth: 32}, 0.3, 0.35},
		"saturated, depth 1":        {diskLoad{step: 2 * ms, request: 200 * us, depth: 1}, 0.3, 0.35},
		"saturated, large requests": {diskLoad{step: 2 * ms, request: 2 * ms, depth: 16}, 0.3, 0.35},
		"saturated, slow disk":      {diskLoad{step: 8 * ms, request: 8 * ms, depth: 16}, 0.3, 0.35},
		"share 10":                  {diskLoad{step: 2 * ms, request: 200 * us, depth: 32, share: 10}, 0.05, 0.85},
		"share 100":                 {diskLoad{step: 2 * ms, request: 200 * us, depth: 32, share: 100}, 0.85, 0.05},
	} {
		worker, hosts := c.run(t)
		t.Logf("%s: worker %.2f, hosts %.3f", name, worker, hosts)
		if worker < c.worker || hosts < c.hosts {
			t.Errorf("%s: want at least %.2f of the disk for the worker, and %.3f for the hosts", name, c.worker, c.hosts)
		}
	}
}

// TestReadsAndWritesPause: no request starts in the pause for a busy chunkserver of the copyset.
func TestReadsAndWritesPause(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := w.snapshot(t, plain(16<<20), nil)
		d := w.destination(t, plain(16<<20))
		w.server(2).load.Store(100)
		for name, request := range map[string]func() error{
			"read":  func() error { _, err := read(t, s, 0, block); return err },
			"write": func() error { return write(t, d, 0, make([]byte, block)) },
			"zero":  func() error { return d.Zero(t.Context(), 0, block) },
		} {
			second := time.Now().Truncate(time.Second).Add(time.Second)
			time.Sleep(time.Until(second.Add(700 * time.Millisecond)))
			must(t, request())
			if got := time.Since(second); got < time.Second || got > 1100*time.Millisecond {
				t.Errorf("%s ended after %v, want at the start of the next second", name, got)
			}
		}
	})
}
