package hosts

import (
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/checker"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/cluster"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/hosts/nemesis"
)

// Run is a finished simulation.
type Run struct {
	checks *checker.Checker
	// Trace is a hash of all events.
	Trace uint64
	Stats cluster.Stats
}

// New runs a simulation to completion. It must be called in a testing/synctest bubble.
func New(o cluster.Options) *Run {
	cl := cluster.New(o)
	n := nemesis.New(cl)
	c := checker.New(cl)
	n.Run()
	if cl.Plan.Alone {
		n.LeaveAlone()
		cl.After(nemesis.AloneFor-1, c.CheckAlone)
	}
	close(cl.Calm)
	cl.Logf("no more faults")
	c.Finish()
	cl.End()
	return &Run{checks: c, Trace: cl.Trace.Load(), Stats: cl.Stats}
}

// Check returns the violations. It must not be called in the bubble.
func (r *Run) Check() []checker.Finding {
	found, unchecked := r.checks.Findings()
	r.Stats.Unchecked = unchecked
	return found
}
