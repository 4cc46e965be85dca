package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/load"
)

// verifyMax bounds one pass over the region.
const verifyMax = 90 * time.Second

// MixedLoad is the load of the fault tests: small and larger writes, reads and UNMAPs over 64 MiB, in the depth of
// a busy host, slow enough that two cores are left for the cluster.
var MixedLoad = load.Config{Blocks: 64 << 20 / load.BlockLen, Depth: 8, MaxBlocks: 32, ReadPct: 35, UnmapPct: 5, Pause: 2 * time.Millisecond}

// Workload is a verified load that runs beside a test.
type Workload struct {
	T      *testing.T
	Client *load.Client
	Load   *load.Load
	cancel context.CancelFunc
	done   chan struct{}
	// Aborts allows aborted commands: where the path moves between gateways.
	Aborts bool
	// WallClock counts stalls of the test machine against the limits: where the product may be their cause.
	WallClock bool
}

// StartLoad begins a load on the demo unit and waits until it flows.
func StartLoad(t *testing.T, cl *cluster.Cluster, cfg load.Config) *Workload {
	t.Helper()
	return StartLoadOn(t, DemoClient(cl, "load", cl.Portals...), cfg)
}

// StartLoadOn begins a load of a client, which it closes at the end of the test, and waits until it flows.
func StartLoadOn(t *testing.T, c *load.Client, cfg load.Config) *Workload {
	t.Helper()
	cfg.Seed = uint64(time.Now().UnixNano())
	r := &Workload{T: t, Client: c, Load: load.New(c, cfg)}
	t.Cleanup(func() { r.Stop(); c.Close() })
	r.Begin((*load.Load).Run)
	r.Flow(50)
	return r
}

// Begin starts the load with one of its Run methods; it continues until stop.
func (r *Workload) Begin(run func(*load.Load, context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	r.done = make(chan struct{})
	go func() { defer close(r.done); run(r.Load, ctx) }()
}

// Stop ends the load and waits for it.
func (r *Workload) Stop() {
	r.cancel()
	<-r.done
}

// Flow waits until n more operations have completed.
func (r *Workload) Flow(n int64) {
	r.T.Helper()
	r.Reach(r.Load.Done() + n)
}

// Reach waits until n operations have completed since the last report.
func (r *Workload) Reach(n int64) {
	r.T.Helper()
	for began := time.Now(); r.Load.Done() < n; time.Sleep(20 * time.Millisecond) {
		if Elapsed(began) > 30*time.Second {
			r.T.Fatalf("the load does not flow: %d operations after 30 s, want %d", r.Load.Done(), n)
		}
	}
}

// Check takes the report of a phase. No phase may have errors or violations; none of its operations may have
// taken longer than limit, not counting stalls of the test machine. A limit of 0 is none.
func (r *Workload) Check(phase string, limit time.Duration) load.Report {
	r.T.Helper()
	rep := r.Load.Report()
	r.T.Logf("%s: %s, %d reconnects", phase, rep.String(), r.Client.Reconnects())
	for _, s := range rep.Errors {
		r.T.Errorf("%s: I/O error: %s", phase, s)
	}
	if rep.Aborted > 0 && !r.Aborts {
		r.T.Errorf("%s: %d commands aborted", phase, rep.Aborted)
	}
	for _, s := range rep.Violations {
		r.T.Errorf("%s: violation: %s", phase, s)
	}
	if limit > 0 {
		r.checkPauses(phase, rep.Slow, limit)
	}
	return rep
}

func (r *Workload) checkPauses(phase string, slow []load.Span, limit time.Duration) {
	r.T.Helper()
	if limit < load.SlowMin {
		r.T.Fatalf("%s: cannot check a limit below %v", phase, load.SlowMin)
	}
	for _, op := range slow {
		took := op.End.Sub(op.Begin)
		stalled := stalls.between(op.Begin, op.End)
		if took <= limit {
			continue
		}
		report := r.T.Logf
		if r.WallClock || took-stalled > limit {
			report = r.T.Errorf
		}
		report("%s: the operation that began at %s took %v, of which the test machine stalled for %v; limit %v",
			phase, op.Begin.Format("15:04:05.000"), took.Round(time.Millisecond), stalled.Round(time.Millisecond), limit)
	}
}

// Verify reads the whole region.
func (r *Workload) Verify(phase string) {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), verifyMax)
	defer cancel()
	start := time.Now()
	defer func() { r.T.Logf("%s: verified in %v", phase, time.Since(start).Round(time.Millisecond)) }()
	if err := r.Load.Verify(ctx); err != nil {
		r.T.Errorf("%s: %v", phase, err)
	}
	r.Check(phase+", verify", 0)
}

// Undisturbed is check for a phase in which no command may be retried either, and no session lost. It returns the longest
// latency.
func (r *Workload) Undisturbed(phase string, limit time.Duration) time.Duration {
	r.T.Helper()
	r.Flow(50)
	report := r.Check(phase, limit)
	if report.Unknown+report.Busy+r.Client.Reconnects() > 0 {
		r.T.Errorf("%s: the host has noticed it", phase)
	}
	return report.Latency.Max()
}

// Unnoticed stops the load, and checks that it has kept its session and its data.
func (r *Workload) Unnoticed() {
	r.T.Helper()
	r.Flow(50)
	r.Stop()
	if report := r.Check("the handovers", 0); report.Unknown+r.Client.Reconnects() > 0 {
		r.T.Error("the host has lost its session")
	}
	r.Verify("after the handovers")
}
