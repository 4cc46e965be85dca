package replicas

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Bulk reads and writes run at full speed, and leave the end of each second to hosts:
//
//	pause = (1 - share of the pool) × load of the busiest chunkserver of the copyset
//
// The seconds are those of the wall clock, so all workers pause together. The pause is taken here, so it never counts as
// a slow response.

const (
	// period has one pause.
	period = time.Second
	// loadEvery is the interval at which a chunkserver is asked for its load.
	loadEvery = 250 * time.Millisecond
)

// pace is what is known about the work of a chunkserver.
type pace struct {
	// load is that of hosts, in percent. asked is when it was last requested, in nanoseconds since 1970.
	load, asked atomic.Int64
	// took is the duration of the last step.
	took atomic.Int64
}

type urgentKey struct{}

// Urgent returns a context for calls that hosts are waiting for. They take no pauses, and go to the leader first, which
// has a new version before the followers do.
func Urgent(ctx context.Context) context.Context { return context.WithValue(ctx, urgentKey{}, true) }

func urgent(ctx context.Context) bool { return ctx.Value(urgentKey{}) != nil }

// Step calls f, which makes one request to a copyset, outside the pauses. Without Options.Share there are none.
func (r *Client) Step(ctx context.Context, c layout.CopysetID, f func() error) error {
	if urgent(ctx) {
		return f()
	}
	servers := r.pacers(c)
	r.refreshLoads(ctx, servers)
	var load, took int64
	for _, s := range servers {
		load = max(load, s.pace.load.Load())
		took = max(took, s.pace.took.Load())
	}
	if load > 0 {
		pause := period * time.Duration(100-r.o.Share(c)) / 100 * time.Duration(load) / 100
		if err := wait.Sleep(ctx, delay(time.Now(), pause, time.Duration(took))); err != nil {
			return err
		}
	}
	began := time.Now()
	err := f()
	for _, s := range servers {
		s.pace.took.Store(int64(time.Since(began)))
	}
	return err
}

// delay returns how long a step has to wait at now. Steps stop early by the time that they take, or their queue would
// keep the disks busy during the pause. That lead is limited, so that even very slow steps run in every period.
func delay(now time.Time, pause, took time.Duration) time.Duration {
	left := now.Truncate(period).Add(period).Sub(now)
	lead := min(took, pause, (period-pause)/2)
	if left > pause+lead {
		return 0
	}
	return left
}

// pacers returns the responsive chunkservers of a copyset, or none without Options.Share.
func (r *Client) pacers(c layout.CopysetID) (servers []*server) {
	if r.o.Share == nil {
		return nil
	}
	for _, address := range r.o.Where(c) {
		if s, err := r.server(address); err == nil && !s.silent() {
			servers = append(servers, s)
		}
	}
	return servers
}

// refreshLoads asks the chunkservers for their load, unless another step has just done so.
func (r *Client) refreshLoads(ctx context.Context, servers []*server) {
	var wg sync.WaitGroup
	defer wg.Wait()
	now := time.Now().UnixNano()
	for _, s := range servers {
		asked := s.pace.asked.Load()
		if time.Duration(now-asked).Abs() < loadEvery {
			continue
		}
		if s.pace.asked.CompareAndSwap(asked, now) {
			wg.Go(func() { s.pace.load.Store(r.loadOf(ctx, s)) })
		}
	}
}

// loadOf returns the load of a chunkserver in percent, or 0 if it does not respond.
func (r *Client) loadOf(ctx context.Context, s *server) int64 {
	var a *chunkv1.PaceReply
	_ = r.callServer(ctx, s, func(ctx context.Context, s *server) (err error) { // a is nil then
		a, err = s.Pace(ctx, &chunkv1.PaceRequest{})
		return err
	})
	return int64(min(a.GetLoadPercent(), 100))
}
