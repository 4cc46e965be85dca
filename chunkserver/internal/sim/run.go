package sim

import (
	"errors"
	"time"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/multiraft"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/checker"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"
	"github.com/ashlar-storage/ashlar/chunkserver/internal/sim/nemesis"
	"github.com/ashlar-storage/ashlar/internal/base/linkquality"
	"github.com/ashlar-storage/ashlar/storage/blockstore"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs"
)

// Options configure a simulation.
type Options struct {
	// Seed decides every random choice.
	Seed uint64
	// Bug is the deliberate bug to inject, or NoBug.
	Bug Bug
	// Cuts enables snapshots during the faults. A bug in cuts implies it.
	Cuts bool
	// Clones enables cloning the snapshots, and rolling back and flattening the clones. It implies Cuts.
	Clones bool
	// Lags makes a replica with damaged blocks lag while clones are flattened and their bases deleted. It implies
	// Clones.
	Lags bool
	// Fills keeps filling a volume from a source while hosts use it. A bug in fills implies it.
	Fills bool
	// Uneven makes the disks small and of different sizes, and fills them. With Steady, there are no other faults.
	Uneven, Steady bool
	// Salvage loses the quorum of a copyset, and salvages it. A bug in salvages implies it.
	Salvage bool
	// Damage damages blocks on some or all replicas, before the copyset is salvaged or a peer is replaced.
	Damage bool
	// Changes keeps changing the membership of a copyset with one to five replicas. A bug in changes implies it.
	Changes bool
	// AllSlow makes all disks slow for a while. Some other runs without a bug, a salvage, damage or changes draw that too.
	AllSlow bool
	// Links makes the quality of the links change at random, so that leaders step down at any moment.
	Links bool
	// CatchUps has followers catch up through differences, which are often interrupted. A bug in these implies it.
	CatchUps bool
	// Aging makes defragmentation return and rewrite blocks, with Full on disks that are 95 % full. It implies CatchUps. A bug in
	// defragmentation implies it.
	Aging, Full bool
	// Unaligned is as in cluster.Plan.
	Unaligned bool
	// Flood adds a host that writes faster than a follower receives. With Steady, there are no other faults.
	Flood bool
	// Twins has a disk damage blocks that all have the same checksum. Half of the other runs without a bug have such blocks too.
	Twins bool
	// Pair runs a copyset with two replicas. A bug in takeovers implies it, and so does a Script, which replaces the faults.
	Pair   bool
	Script Script
	// Pause, if not 0, makes all machines virtual, and begins the faults with a duel in which that is paused.
	Pause nemesis.Pause
	// CrashAt, if not 0, crashes the first chunkserver at that disk modification, counted from its first start. The run
	// has no other faults. With CrashLate, the crash follows the modification. With CatchUps, see crashInCatchUp.
	CrashAt   int
	CrashLate bool
	// Log, if not nil, receives the events of the run.
	Log func(format string, args ...any)
}

// Stats count the events of a simulation.
type Stats = cluster.Stats

// Result is the outcome of a simulation.
type Result struct {
	Stats Stats
	// Trace is a hash of all events. It is the same for every run of a seed.
	Trace uint64
	// Err is the violation found, a *loop.StuckError, or nil.
	Err error
}

// Time limits of a simulation.
const (
	// foundMax limits the creation of the copysets, which runs without faults.
	foundMax = 30 * time.Second
	// faultsMax is the limit for the faults. They end earlier when the clients have done their operations, and
	// the changes of Plan.Changes are complete.
	faultsMax = 90 * time.Second
)

// choose draws the plan of the run from the seed. It may add options.
func (o *Options) choose() *cluster.Plan {
	p := cluster.NewPlan(o.Seed)
	lags := o.Lags || o.Bug == AheadInherited
	switch {
	case o.CrashAt > 0:
		p.Calm()
	case o.Bug != NoBug:
		p.Cure()
		p.Copies = o.Bug == OlderServes
		p.PreviousRelease = true // TermUnchecked needs voters that respond in any term
	}
	p.Clones = o.Clones || lags
	if o.Cuts || p.Clones || o.Bug.cuts() {
		p.WithCuts()
	}
	if o.Bug.cuts() {
		p.Cure()
	}
	if o.Bug == NewerInVersion {
		p.Ill = cluster.Flips
		p.Sick = 1
	}
	if lags {
		p.WithLags()
	}
	if o.Fills || o.Bug.fills() {
		p.WithFills()
	}
	if o.Bug.fills() {
		p.Cure()
	}
	if o.Uneven {
		p.WithUneven(o.Seed)
	}
	if o.Steady { // a single spare is the log's reserve, so each new segment would take space that an accepted write may need
		p.LogSpares = raftlog.DefaultOptions().Spares
	}
	if o.Salvage || o.Bug.salvage() {
		p.WithSalvage()
	}
	if o.Damage {
		p.WithDamage(o.Seed)
	}
	if o.Changes || o.Bug.changes() {
		p.WithChanges(o.Seed)
	}
	if o.Bug.changes() {
		p.ReadOutages = false
	}
	aging := o.Aging || o.Bug.aging()
	if o.CatchUps || o.Bug.catchUps() || aging {
		p.WithCatchUps()
	}
	if aging {
		p.WithAging(o.Full)
	}
	if o.Pair || o.Script != 0 || o.Bug.ofPairs() {
		o.choosePair(p)
	}
	p.Unaligned = o.Unaligned
	if o.Flood {
		p.WithFlood()
	}
	if o.Bug == NoBug && !o.Flood && !p.Pair && !p.CatchUps && o.CrashAt == 0 && !o.Uneven && !o.Damage && !o.Links && !p.Salvage && !p.Changes {
		p.WithSlowDisks(o.Seed, o.AllSlow)
	}
	if o.Bug == NoBug {
		p.DrawTwins(o.Seed)
		p.DrawVirtual(o.Seed)
	}
	if o.Pause != 0 || o.Bug.pauses() {
		p.Virtual = cluster.AllVirtual
	}
	if o.Twins || o.Bug == ChecksumProves {
		p.WithTwins()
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
	hooks   *cluster.Hooks
	disks   *nemesis.Disks
	nemesis *nemesis.Nemesis
	checker *checker.Checker
	damage  *cluster.Damage // nil without Options.Damage or Plan.Changes
}

// newSimulation joins the parts of a run.
func newSimulation(o Options) *simulation {
	h := cluster.NewHooks()
	b := &bugHooks{Bug: o.Bug, fresh: freshSeq, given: map[given]uint64{}}
	b.holders = map[layout.CopysetID]*cluster.Process{}
	h.Added = b.added
	plan := o.choose()
	cl := cluster.New(cluster.Options{Seed: o.Seed, Plan: plan, CrashAt: o.CrashAt, CrashLate: o.CrashLate, Log: o.Log, Hooks: h})
	s := &simulation{Cluster: cl, opts: o, hooks: h, disks: nemesis.NewDisks(cl), checker: checker.New(cl)}
	s.nemesis = nemesis.New(cl, s.disks)
	h.Disk = func(p *cluster.Process, fs vfs.FS) vfs.FS { return s.disks.Mount(p, b.disk(p, fs)) }
	h.Fault = s.disks.Fault
	h.Opened = func(p *cluster.Process) error { return errors.Join(s.checker.Opened(p), b.opened(p)) }
	h.Configure = func(p *cluster.Process, cfg *multiraft.Config) {
		cfg.Digest = func(id layout.CopysetID, peer layout.PeerID, im *blockstore.Image) { s.checker.Digest(p, id, peer, im) }
		if o.Uneven {
			cfg.SpaceMargin = unevenMargin
		}
		if o.Steady {
			cfg.TailEntries, cfg.TailBytes = steadyTailEntries, steadyTailBytes
		}
		if o.Flood {
			cfg.SegmentsMax, cfg.TailEntries, cfg.TailBytes = cluster.FloodSegments, cluster.FloodTailEntries, cluster.FloodTailBytes
		}
		if o.Links {
			cfg.Link = func(to layout.ChunkserverID) linkquality.Level { return s.nemesis.LinkQuality(p.Node.ID, to) }
		}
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
	h.Snapshot = s.checker.Snapshot
	h.Offered = b.offered
	if o.CrashAt == 0 && !o.Steady && o.Script == 0 {
		h.Streaming = s.nemesis.Interrupt
		h.Finishing = s.nemesis.Race
	}
	h.Copy = b.copyBlocks
	h.Left = s.nemesis.Relapse
	h.Salvage = b.order
	h.Changing = s.nemesis.Disturb
	h.Sent = func(p *cluster.Process, to layout.ChunkserverID, msgs []multiraft.Message) {
		s.checker.Sent(p, msgs)
		s.nemesis.Sent(p.Node.ID, to, msgs)
		b.sent(p, to, msgs)
	}
	h.Arriving = func(p *cluster.Process, m *multiraft.Message) {
		b.arriving(p, m)
		b.ignoreTerm(p, m)
	}
	h.Received = b.received
	h.Read = b.read
	h.Propose = b.propose
	if o.Damage || cl.Plan.Changes {
		s.attachDamage(h)
	}
	if cl.Plan.Pair {
		s.attachPair(b)
	}
	return s
}

// Run simulates a cluster with clients and faults. If a step hangs, Run abandons the simulation and returns a
// *loop.StuckError. The process should not run another simulation after that.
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
	if s.opts.Script != 0 {
		s.runScript()
		return
	}
	if s.Plan.Pair {
		s.Spawn(nil, "metaservers", s.nemesis.Metaservers)
	}
	if s.Plan.Aging {
		s.StartAger(faultsMax)
	}
	if s.damage != nil {
		s.damage.Start()
		defer s.damage.Check()
	}
	if s.opts.CrashAt == 0 && !s.opts.Steady {
		s.Spawn(nil, "nemesis", s.injectFaults)
	}
	s.Spawn(nil, "compactor", s.Defragment)
	if s.Plan.Versions {
		s.Spawn(nil, "versions", s.checker.Versions)
	}
	if s.Plan.Cuts {
		s.StartCuts()
	}
	if s.Plan.Clones {
		s.checker.Cloner = cluster.StartCloner(s.Cluster)
	}
	if s.Plan.Fills {
		s.StartSupplier()
	}
	if s.Plan.CatchUps {
		s.StartScatterer()
	}
	if s.Plan.CatchUps && s.opts.CrashAt == 0 {
		s.Spawn(nil, "absences", s.nemesis.Absences)
	}
	if s.opts.Flood {
		s.Spawn(nil, "flood", func() { s.RunFlood(s.opts.Steady) })
	}
	if s.Plan.Lags {
		s.Spawn(nil, "rot", s.nemesis.Rot)
	}
	if s.Plan.AllSlow > 0 {
		s.Spawn(nil, "slow", s.SlowDownDisks)
	}
	if s.opts.Links {
		s.Spawn(nil, "links", s.nemesis.RateLinks)
	}
	if s.Plan.ReadOutages {
		s.Spawn(nil, "outages", s.disks.ReadOutages)
	}
	if s.Plan.Copies {
		s.Spawn(nil, "copies", s.disks.Copies)
	}
	if s.Plan.Salvage {
		s.StartSalvage()
	}
	s.Meta.Serve()
	if s.opts.Uneven {
		s.fillUneven()
	}
	if s.Plan.CatchUps && s.opts.CrashAt > 0 {
		s.crashInCatchUp()
	} else {
		s.Until(s.Now+faultsMax, s.enough)
	}
	if s.Plan.Ballast { // the disks grow, because nothing replaces a replica that is out of space in these runs
		s.Plan.Sizes = nil
	}
	s.nemesis.Heal()
	s.checker.Check()
}

// injectFaults runs the nemesis.
func (s *simulation) injectFaults() {
	if s.opts.Pause != 0 {
		s.nemesis.PausedDuel(s.Sets[0], s.opts.Pause)
	}
	s.nemesis.Run()
}

// enough reports whether the faults may end.
func (s *simulation) enough() bool {
	if s.opts.Flood && !s.Quiet && s.Now < cluster.FloodLasts {
		return false
	}
	return s.Done() && (!s.Plan.Changes || s.Meta.Moved()) && (s.Quiet || s.Scatterer.Enough() && s.Ager.Enough() && s.Supplier.Enough())
}
