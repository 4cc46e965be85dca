package replicas

import (
	"context"
	"slices"
	"sync"
	"time"

	chunkv1 "github.com/ashlar-storage/ashlar/api/chunk/v1"
	"github.com/ashlar-storage/ashlar/internal/wait"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Bulk reads and writes yield to hosts. They proceed in steps, and the chunkservers of a step's copyset, which know the
// latency of hosts, say how long to pause after it. The pause is taken here, so it never counts as a slow response.
//
//	no hosts:  steps run concurrently, and one is reported every reportEvery
//	hosts:     turn ──► pause ──► step ──► report ──► next turn

const (
	// reportEvery is the interval between reports to a chunkserver without hosts. After reportStale it may have some.
	reportEvery, reportStale = 100 * time.Millisecond, time.Second
	// shortStep is the size of a short step, and stepCostMin the least that any step counts as, in bytes.
	shortStep, stepCostMin = 256 << 10, 32 << 10
	// turnMax is how long a step keeps others waiting. Its copyset may be unavailable.
	turnMax = 500 * time.Millisecond
	// pauseMax bounds a pause.
	pauseMax = 2 * time.Second
)

// pace is what a chunkserver has last asked for.
type pace struct {
	// turn holds a token during a step while there are hosts.
	turn chan struct{}
	mu   struct {
		sync.Mutex
		hosts, short bool
		// reported is the time of the last report, and free the end of the pause.
		reported, free time.Time
	}
}

// state reports whether steps must take turns, and if so, when the next one may start and whether it is short.
func (p *pace) state() (turns bool, free time.Time, short bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	stale := time.Since(p.mu.reported) > reportStale
	return p.mu.hosts || stale, p.mu.free, p.mu.short || stale
}

// due reports whether the caller has to report its step.
func (p *pace) due() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.mu.hosts && time.Since(p.mu.reported) < reportEvery {
		return false
	}
	if time.Since(p.mu.reported) <= reportStale { // otherwise the others keep waiting for the response
		p.mu.reported = time.Now()
	}
	return true
}

// follow stores a response. A nil one means that there are no hosts.
func (p *pace) follow(a *chunkv1.PaceReply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.hosts = a.GetHosts()
	p.mu.short = a.GetShort()
	p.mu.reported = time.Now()
	p.mu.free = p.mu.reported.Add(time.Duration(min(a.GetPauseUs(), uint64(pauseMax.Microseconds()))) * time.Microsecond)
}

// Paced calls f for consecutive parts of an extent, each when the chunkservers of its copyset allow it.
func (r *Client) Paced(ctx context.Context, e layout.Extent, f func(layout.Extent) error) error {
	for end := e.Offset + e.Length; e.Offset < end; e.Offset += e.Length {
		err := r.Step(ctx, e.Copyset, func(short bool) (uint32, error) {
			e.Length = end - e.Offset
			if short {
				e.Length = min(e.Length, shortStep)
			}
			return e.Length, f(e)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Step calls f when the chunkservers of a copyset allow it, or immediately without Options.Paced. f returns the number
// of bytes that it has moved.
func (r *Client) Step(ctx context.Context, c layout.CopysetID, f func(short bool) (uint32, error)) error {
	servers := r.pacers(c)
	release, short, err := awaitTurns(ctx, servers)
	defer release()
	if err != nil {
		return err
	}
	defer time.AfterFunc(turnMax, release).Stop()
	began := time.Now()
	bytes, err := f(short)
	if err != nil {
		return err
	}
	q := &chunkv1.PaceRequest{Bytes: max(bytes, stepCostMin), TookUs: uint64(time.Since(began).Microseconds())}
	var wg sync.WaitGroup
	for _, s := range servers {
		if !s.silent() && s.pace.due() {
			wg.Go(func() { r.report(ctx, s, q) })
		}
	}
	wg.Wait()
	return nil
}

// pacers returns the responsive chunkservers of a copyset, in the order in which their turns are taken.
func (r *Client) pacers(c layout.CopysetID) (servers []*server) {
	if !r.o.Paced {
		return nil
	}
	for _, address := range slices.Compact(slices.Sorted(slices.Values(r.o.Where(c)))) {
		if s, err := r.server(address); err == nil && !s.silent() {
			servers = append(servers, s)
		}
	}
	return servers
}

// awaitTurns takes the turns of the chunkservers that have hosts, and waits for the end of their pauses. The caller must
// call release, also after an error, and may do so twice.
func awaitTurns(ctx context.Context, servers []*server) (release func(), short bool, err error) {
	var held []*server
	release = sync.OnceFunc(func() {
		for _, s := range held {
			<-s.pace.turn
		}
	})
	var start time.Time
	for _, s := range servers {
		if turns, _, _ := s.pace.state(); !turns {
			continue
		}
		select {
		case s.pace.turn <- struct{}{}:
		case <-ctx.Done():
			return release, false, ctx.Err()
		}
		turns, free, small := s.pace.state()
		if !turns || s.silent() {
			<-s.pace.turn
			continue
		}
		held = append(held, s)
		short = short || small
		if free.After(start) {
			start = free
		}
	}
	if pause := time.Until(start); pause > 0 {
		_ = wait.Sleep(ctx, pause)
	}
	return release, short, ctx.Err()
}

// report reports a step. A chunkserver that is down, or of an earlier release, asks for no pause.
func (r *Client) report(ctx context.Context, s *server, q *chunkv1.PaceRequest) {
	var a *chunkv1.PaceReply
	_ = r.callServer(ctx, s, func(ctx context.Context, s *server) (err error) { // a is nil then
		a, err = s.Pace(ctx, q)
		return err
	})
	if ctx.Err() == nil {
		s.pace.follow(a)
	}
}
