package sim

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/checker"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/nemesis"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Options choose a simulation.
type Options struct {
	// Seed decides every random choice.
	Seed uint64
	// Bug is the deliberate bug to build in; NoBug for none.
	Bug Bug
	// Cuts: snapshots are taken beside the faults. A bug of cuts sets it.
	Cuts bool
	// Clones: the snapshots are cloned too, and the clones rolled back and flattened. It sets Cuts.
	Clones bool
	// Lags: a replica with damaged blocks lags while clones are flattened and their bases deleted. It sets Clones.
	Lags bool
	// CrashAt, if not 0, has the first chunkserver crash at that change of its disk, counted from its first start.
	// The run has no other faults. CrashLate: the crash comes after the change.
	CrashAt   int
	CrashLate bool
	// Log gets the events of the run, if it is not nil.
	Log func(format string, args ...any)
}

// Stats count the events of a simulation.
type Stats = cluster.Stats

// Result is the outcome of a simulation.
type Result struct {
	Stats Stats
	// Trace is a hash of all events: two runs of a seed have the same.
	Trace uint64
	// Err is the broken promise, a *loop.StuckError, or nil.
	Err error
}

// Time limits of a simulation.
const (
	// foundMax is the limit for the foundation of the copysets, without faults.
	foundMax = 30 * time.Second
	// faultsMax is the limit for the faults. They end earlier when the clients have done their operations.
	faultsMax = 90 * time.Second
)

// choose draws the plan of the run from the seed.
func (o *Options) choose() *cluster.Plan {
	p, lags := cluster.NewPlan(o.Seed), o.Lags || o.Bug == AheadInherited
	switch {
	case o.CrashAt > 0:
		p.Calm()
	case o.Bug != NoBug:
		p.Cure()
		p.Copies = o.Bug == OlderServes
	}
	if p.Clones = o.Clones || lags; o.Cuts || p.Clones || o.Bug.cuts() {
		p.WithCuts()
	}
	if o.Bug.cuts() {
		p.Cure()
	}
	if o.Bug == NewerInVersion {
		p.Ill, p.Sick = cluster.Flips, 1
	}
	if lags {
		p.WithLags()
	}
	if o.Bug == CommitForgotten { // the bug shows only when members change
		p.Nodes = max(p.Nodes, 4)
	}
	return p
}

// simulation is one run: a cluster, its faults and its checks.
type simulation struct {
	*cluster.Cluster
	opts    Options
	disks   *nemesis.Disks
	nemesis *nemesis.Nemesis
	checker *checker.Checker
}

// newSimulation joins the parts of a run.
func newSimulation(o Options) *simulation {
	h, b := cluster.NewHooks(), &bugHooks{Bug: o.Bug, fresh: freshSeq, given: map[given]uint64{}}
	b.holders = map[layout.CopysetID]*cluster.Process{}
	h.Added = b.added
	cl := cluster.New(cluster.Options{Seed: o.Seed, Plan: o.choose(), CrashAt: o.CrashAt, CrashLate: o.CrashLate, Log: o.Log, Hooks: h})
	s := &simulation{Cluster: cl, opts: o, disks: nemesis.NewDisks(cl), checker: checker.New(cl)}
	s.nemesis = nemesis.New(cl, s.disks)
	h.Disk = func(p *cluster.Process, fs vfs.FS) vfs.FS { return s.disks.Mount(p, b.disk(p, fs)) }
	h.Fault = s.disks.Fault
	h.Opened = func(p *cluster.Process) error { return errors.Join(s.checker.Opened(p), b.opened(p)) }
	h.Configure = func(p *cluster.Process, cfg *multiraft.Config) {
		cfg.Digest = func(id layout.CopysetID, peer layout.PeerID, im *blockstore.Image) { s.checker.Digest(p, id, peer, im) }
		b.configure(p, cfg)
	}
	h.Crashing = func(p *cluster.Process) {
		s.checker.Crashing(p)
		s.disks.Crashing(p)
	}
	h.Crashed = func(n *cluster.Node) {
		if s.disks.Crashed(n) {
			s.checker.Replaced(n)
		}
		b.crashed(n)
	}
	h.Snapshot, h.Copy = s.checker.Snapshot, b.copyBlocks
	h.Left = s.nemesis.Relapse
	h.Sent, h.Received, h.Read, h.Propose = b.sent, b.received, b.read, b.propose
	return s
}

// Run simulates a cluster with clients and faults. If one step does not end, Run abandons the simulation and returns
// a *loop.StuckError. The process should run no other simulation then.
func Run(opts Options) Result {
	s := newSimulation(opts)
	done := make(chan struct{})
	go func() { // apart from Watch, which has to notice when the simulation hangs
		defer close(done)
		s.live()
		s.Stats.Time = s.Now
		s.Finish()
	}()
	if err := s.Watch(done, stuckMax); err != nil {
		return Result{Err: err}
	}
	return Result{Stats: s.Stats, Trace: s.Trace, Err: s.Finding}
}

// stuckMax is the limit for one step, in real time. The check of a history is no step, and ends sooner.
const stuckMax = 2 * time.Minute

// live runs the phases of a simulation.
func (s *simulation) live() {
	if !s.Start(foundMax) {
		return
	}
	if s.opts.CrashAt == 0 {
		s.Spawn(nil, "nemesis", s.nemesis.Run)
	}
	s.Spawn(nil, "compactor", s.Compact)
	if s.Plan.Versions {
		s.Spawn(nil, "versions", s.checker.Versions)
	}
	if s.Plan.Cuts {
		s.StartCuts()
	}
	if s.Plan.Clones {
		s.checker.Cloner = cluster.StartCloner(s.Cluster)
	}
	if s.Plan.Lags {
		s.Spawn(nil, "rot", s.nemesis.Rot)
	}
	if s.Plan.Copies {
		s.Spawn(nil, "copies", s.disks.Copies)
	}
	s.Meta.Serve()
	s.Until(s.Now+faultsMax, s.Done)
	s.nemesis.Heal()
	s.checker.Check()
}
