// Package host plays an iSCSI host for the benchmarks of background work.
package host

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// Sector is the logical block size of the volumes.
const Sector = 512

const block = 4096

// NewVolume creates a volume with a target, and logs in to it. The caller closes the client, also after an error.
func NewVolume(ctx context.Context, admin metav1.AdminClient, portal, volume string, size uint64) (*load.Client, *initiator.Session, error) {
	iqn := "iqn.2026-12.dev.ashlar:" + volume
	c := load.NewClient(initiator.Config{Target: iqn, Name: "iqn.2026-12.dev.ashlar:bench"}, portal)
	_, err1 := admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: volume, Size: size})
	_, err2 := admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})
	_, err3 := admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}})
	_, err4 := admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: volume})
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return c, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	s, err := c.Session(ctx)
	return c, s, err
}

// Each calls do for the numbers below n, depth at a time.
func Each(depth, n int, do func(i int) error) error {
	var next atomic.Int64
	var g errgroup.Group
	for range depth {
		g.Go(func() error {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if err := do(i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// Load reads and writes random blocks, half each, until it is stopped.
type Load struct {
	workers errgroup.Group
	stopped atomic.Bool
	mu      struct {
		sync.Mutex
		since time.Time
		hist  load.Hist
	}
}

// Latencies describes the requests that ended in a period.
type Latencies struct {
	load.Hist
	period time.Duration
}

// String returns IOPS, p50 and p99.
func (l *Latencies) String() string {
	ms := func(q float64) float64 { return l.Quantile(q).Seconds() * 1000 }
	return fmt.Sprintf("%.0f, %.2f ms, %.1f ms", float64(l.N())/l.period.Seconds(), ms(0.5), ms(0.99))
}

// Start starts a Load on the first size bytes of a volume. It pauses after each request.
func Start(ctx context.Context, s *initiator.Session, size uint64, depth int, pause time.Duration) *Load {
	h := &Load{}
	for range depth {
		h.workers.Go(func() (err error) {
			for p := make([]byte, block); err == nil && !h.stopped.Load(); time.Sleep(pause) {
				do := s.Read
				if rand.IntN(2) == 0 {
					do = s.Write
				}
				began := time.Now()
				err = do(ctx, rand.Uint64N(size/block)*block/Sector, Sector, p)
				h.mu.Lock()
				h.mu.hist.Add(time.Since(began))
				h.mu.Unlock()
			}
			return err
		})
	}
	return h
}

// Take returns the latencies since the last call.
func (h *Load) Take() *Latencies {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := &Latencies{h.mu.hist, time.Since(h.mu.since)}
	h.mu.hist = load.Hist{}
	h.mu.since = time.Now()
	return l
}

// Stop ends the load, and returns its first error.
func (h *Load) Stop() error {
	h.stopped.Store(true)
	return h.workers.Wait()
}
