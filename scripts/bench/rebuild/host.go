package main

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
	"github.com/ashlar-storage/ashlar/scripts/e2e/initiator"
	"github.com/ashlar-storage/ashlar/scripts/e2e/load"
)

const sector = 512

// filled creates a volume, logs in to it, and writes all of it in order.
func (b *bench) filled(ctx context.Context, volume string, size uint64) (*initiator.Session, error) {
	iqn := "iqn.2026-12.dev.ashlar:" + volume
	_, err1 := b.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: volume, Size: size})
	_, err2 := b.admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: iqn})
	_, err3 := b.admin.AllowInitiator(ctx, &metav1.AllowInitiatorRequest{Iqn: iqn, Initiator: &metav1.Initiator{Name: "*"}})
	_, err4 := b.admin.MapLUN(ctx, &metav1.MapLUNRequest{Iqn: iqn, Volume: volume})
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return nil, err
	}
	c := load.NewClient(initiator.Config{Target: iqn, Name: "iqn.2026-12.dev.ashlar:bench"}, b.c.Portals[0])
	b.clients = append(b.clients, c)
	login, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	s, err := c.Session(login)
	if err != nil {
		return nil, err
	}
	p := hugeBuffer()
	return s, each(4, int(size/mib), func(i int) error { return s.Write(ctx, uint64(i)*mib/sector, sector, p) })
}

// fragment overwrites every second block in random order.
func fragment(ctx context.Context, s *initiator.Session, blocks int) error {
	order, p := rand.Perm(blocks/2), hugeBuffer()[:block]
	return each(64, len(order), func(i int) error { return s.Write(ctx, uint64(2*order[i])*block/sector, sector, p) })
}

// each calls do for the numbers below n, depth at a time.
func each(depth, n int, do func(i int) error) error {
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

// host reads and writes random blocks until it is stopped.
type host struct {
	workers errgroup.Group
	stopped atomic.Bool
	mu      struct {
		sync.Mutex
		since time.Time
		hist  load.Hist
	}
}

// latencies describes the requests that ended in a period.
type latencies struct {
	load.Hist
	period time.Duration
}

func (l *latencies) String() string {
	ms := func(q float64) float64 { return l.Quantile(q).Seconds() * 1000 }
	return fmt.Sprintf("%.0f, %.2f ms, %.1f ms", float64(l.N())/l.period.Seconds(), ms(0.5), ms(0.99))
}

func startHost(ctx context.Context, s *initiator.Session, depth int, pause time.Duration) *host {
	h := &host{}
	for range depth {
		h.workers.Go(func() (err error) {
			for p := make([]byte, block); err == nil && !h.stopped.Load(); time.Sleep(pause) {
				do := s.Read
				if rand.IntN(2) == 0 {
					do = s.Write
				}
				began := time.Now()
				err = do(ctx, rand.Uint64N(hostBytes/block)*block/sector, sector, p)
				h.mu.Lock()
				h.mu.hist.Add(time.Since(began))
				h.mu.Unlock()
			}
			return err
		})
	}
	return h
}

// take returns the latencies since the last call.
func (h *host) take() *latencies {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := &latencies{h.mu.hist, time.Since(h.mu.since)}
	h.mu.hist, h.mu.since = load.Hist{}, time.Now()
	return l
}

func (h *host) stop() error {
	h.stopped.Store(true)
	return h.workers.Wait()
}
