package e2e

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
)

const (
	// readerDepth is the queue depth of a reader.
	readerDepth = 8
	// limitSlack is what a volume may use beyond its limit, in seconds of that limit: the default burst, and 2 s for a change.
	limitSlack = 3
	// LimitSpan is long enough that twice the limit exceeds the slack.
	LimitSpan = 4 * time.Second
)

// Readers are hosts that read from one volume as fast as they can.
type Readers struct {
	T      *testing.T
	Target initiator.Config
	// Size is that of a read, in bytes. Done counts the completed ones.
	Size int
	Done atomic.Int64
}

// Login opens a session that stays idle.
func (r *Readers) Login(portal, name string) *initiator.Session {
	r.T.Helper()
	cfg := r.Target
	cfg.Portal = portal
	cfg.Name = "iqn.2026-11.dev.ashlar.test:" + name
	s, err := initiator.Dial(r.T.Context(), cfg)
	Must(r.T, err)
	r.T.Cleanup(s.Close)
	Must(r.T, s.Ready(r.T.Context()))
	return s
}

// Read reads until stop is called or the test ends. Any error other than a change of the paths fails the test.
func (r *Readers) Read(s *initiator.Session) (stop func()) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	for range readerDepth {
		buf := make([]byte, r.Size)
		wg.Go(func() {
			for !stopped.Load() {
				ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
				err := s.Read(ctx, 0, 512, buf)
				cancel()
				if err == nil {
					r.Done.Add(1)
				} else {
					r.T.Errorf("a read through %s: %v", s.Portal(), err)
					return
				}
			}
		})
	}
	stop = func() { stopped.Store(true); wg.Wait() }
	r.T.Cleanup(stop)
	return stop
}

// count returns the reads that complete during f, and a time that covers them all. A slow machine can only lower the rate.
func (r *Readers) count(f func()) (reads, seconds float64) {
	began := time.Now()
	before := r.Done.Load()
	f()
	return float64(r.Done.Load() - before), time.Since(began).Seconds()
}

// Bounded checks that the reads during f stay within a limit, in reads per second, and returns their rate.
func (r *Readers) Bounded(what string, limit float64, f func()) float64 {
	r.T.Helper()
	reads, seconds := r.count(f)
	r.T.Logf("%s: %.0f reads per second for %.1f s, with a limit of %.0f", what, reads/seconds, seconds, limit)
	if reads > limit*(seconds+limitSlack)+2*readerDepth {
		r.T.Fatalf("%s: the limit is exceeded", what)
	}
	return reads / seconds
}

// Holds checks that the reads stay within a limit in each span of time, until they reach most of it in one.
func (r *Readers) Holds(what string, limit float64, span time.Duration) {
	r.T.Helper()
	Eventually(r.T, what+": the hosts get most of the limit", func() bool {
		return r.Bounded(what, limit, func() { time.Sleep(span) }) >= 0.85*limit
	})
}

// Exceeds waits until the reads have exceeded what a limit would allow.
func (r *Readers) Exceeds(limit float64) {
	r.T.Helper()
	Eventually(r.T, "the hosts exceed the removed limit", func() bool {
		reads, seconds := r.count(func() { time.Sleep(time.Second) })
		return reads > limit*(seconds+limitSlack)+2*readerDepth
	})
}
