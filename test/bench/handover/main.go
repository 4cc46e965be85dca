// Command handover measures the pause of a gateway handover as hosts see it.
//
//	go run ./test/bench/handover [flags]          make bench NAME=handover ARGS="-rounds 20 -cases load"
//
// It starts "ashlar dev --separate" and sends SIGHUP to its gateway, again and again. One host writes 4 KiB at depth 1 all the time.
// The pause of a handover is the longest gap between two of its completions, from the SIGHUP until 100 ms after every busy host has
// completed a command in the new process. Every fifth handover is followed by an equally long period without one, for comparison.
//
//	idle       there is no other host
//	load       two more hosts: 4 KiB reads and writes at depth 32, and 1 MiB writes at depth 8
//	sessions   999 more sessions of 100 hosts, each of which writes 4 KiB once a second
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/initiator"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const (
	volumeBytes = 256 << 20
	// after is how long a round continues once the hosts have resumed.
	after = 100 * time.Millisecond
)

// workload is what some sessions do.
type workload struct {
	sessions, depth, bytes, readPct int
	// every is the time between two commands of a session. Zero means that it is busy.
	every time.Duration
}

var cases = map[string][]workload{
	"idle":     nil,
	"load":     {{sessions: 1, depth: 32, bytes: 4096, readPct: 50}, {sessions: 1, depth: 8, bytes: 1 << 20}},
	"sessions": {{sessions: 999, depth: 1, bytes: 4096, every: time.Second}},
}

func main() { harness.Main("handover", run) }

func run(ctx context.Context, args []string) error {
	var binary string
	f := harness.Flags("handover", &binary)
	rounds := f.Int("rounds", 100, "number of handovers in each case")
	names := f.String("cases", "idle,load,sessions", "the cases to measure")
	if err := f.Parse(args); err != nil {
		return err
	}
	options := cluster.Options{Binary: binary, Volume: fmt.Sprint("demo=", volumeBytes)}
	return harness.WithCluster(ctx, "handover", options, func(c *cluster.Cluster, _ metav1.AdminClient) error {
		fmt.Println("| case | pause: median, p99, maximum | longest command of any host | as the gateway reports it | without a handover |\n|---|---|---|---|---|")
		for name := range strings.SplitSeq(*names, ",") {
			workloads, ok := cases[name]
			if !ok {
				return fmt.Errorf("there is no case %q: use idle, load or sessions", name)
			}
			row, err := measure(ctx, c, workloads, *rounds)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			fmt.Printf("| %s | %s |\n", name, row)
		}
		return nil
	})
}

// measure runs the workloads beside the probing host, and returns the cells of their row.
func measure(ctx context.Context, c *cluster.Cluster, workloads []workload, rounds int) (row string, err error) {
	gateway, err := c.Gateway(ctx, "gateway-1")
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(ctx)
	h := &hosts{c: c}
	h.group, ctx = errgroup.WithContext(ctx)
	defer func() { cancel(); err = errors.Join(err, h.group.Wait()) }()
	for _, w := range append([]workload{{sessions: 1, depth: 1, bytes: 4096}}, workloads...) {
		if err := h.start(ctx, w); err != nil {
			return "", err
		}
	}
	time.Sleep(2 * time.Second) // every session has written
	var pause, longest, reported, without load.Hist
	for round := range rounds {
		began := time.Now()
		h.take()
		result, err := gateway.HandOver(ctx)
		if err != nil {
			return "", err
		}
		h.awaitBusy(ctx)
		time.Sleep(after)
		gap, command := h.take()
		pause.Add(gap)
		longest.Add(command)
		reported.Add(time.Duration(result.PauseMs) * time.Millisecond)
		if round%5 == 0 {
			time.Sleep(time.Since(began))
			gap, _ = h.take()
			without.Add(gap)
		}
	}
	return strings.Join([]string{cell(&pause), cell(&longest), cell(&reported), cell(&without)}, " | "), nil
}

func cell(h *load.Hist) string {
	return fmt.Sprintf("%d, %d, %d ms", h.Quantile(0.5).Milliseconds(), h.Quantile(0.99).Milliseconds(), h.Max().Milliseconds())
}

// hosts are the sessions of one case. The first one is the probing host. Any error ends them all.
type hosts struct {
	c        *cluster.Cluster
	group    *errgroup.Group
	sessions int

	mu struct {
		sync.Mutex
		// completed has the last completion of each busy session.
		completed map[int]time.Time
		// gap is the longest gap of the probing host since take, and command the longest latency of any session.
		gap, command time.Duration
	}
}

func (h *hosts) start(ctx context.Context, w workload) error {
	for range w.sessions {
		n := h.sessions
		h.sessions++
		name := n
		if w.every > 0 {
			name = 100 + n%100
		}
		s, err := initiator.Dial(ctx, initiator.Config{
			Portal: h.c.Portals[0], Target: h.c.Target, LUN: h.c.LUN,
			Name: fmt.Sprint("iqn.2026-12.dev.ashlar:host-", name), ISID: [6]byte{0x80, 0, 0, 1, byte(n >> 8), byte(n)},
		})
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, s.Close)
		if err := s.Ready(ctx); err != nil {
			return err
		}
		for range w.depth {
			h.group.Go(func() error { return h.work(ctx, s, n, w) })
		}
	}
	return nil
}

// work issues one command at a time in session n.
func (h *hosts) work(ctx context.Context, s *initiator.Session, n int, w workload) error {
	buf := make([]byte, w.bytes)
	for i := range buf {
		buf[i] = 1
	}
	for time.Sleep(rand.N(w.every + 1)); ; time.Sleep(w.every) {
		do := s.Write
		if rand.IntN(100) < w.readPct {
			do = s.Read
		}
		began := time.Now()
		err := do(ctx, uint64(rand.IntN(volumeBytes/w.bytes)*w.bytes/512), 512, buf)
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // the case has ended
		case err != nil:
			return fmt.Errorf("session %d: %w", n, err)
		}
		h.note(n, began, w.every == 0)
	}
}

func (h *hosts) note(n int, began time.Time, busy bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.mu.command = max(h.mu.command, now.Sub(began))
	if last, ok := h.mu.completed[n]; ok && n == 0 {
		h.mu.gap = max(h.mu.gap, now.Sub(last))
	}
	if h.mu.completed == nil {
		h.mu.completed = map[int]time.Time{}
	}
	if busy {
		h.mu.completed[n] = now
	}
}

// awaitBusy waits until every busy session has completed another command.
func (h *hosts) awaitBusy(ctx context.Context) {
	for since, waiting := time.Now(), true; waiting && ctx.Err() == nil; time.Sleep(time.Millisecond) {
		h.mu.Lock()
		waiting = false
		for _, last := range h.mu.completed {
			waiting = waiting || last.Before(since)
		}
		h.mu.Unlock()
	}
}

// take returns the longest gap and the longest command since its last call.
func (h *hosts) take() (gap, command time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	gap, command = h.mu.gap, h.mu.command
	h.mu.gap, h.mu.command = 0, 0
	return gap, command
}
