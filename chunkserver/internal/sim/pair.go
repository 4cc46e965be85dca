package sim

import "github.com/ashlar-storage/ashlar/chunkserver/internal/sim/cluster"

// Script is a fixed sequence of faults in a copyset with two replicas. The seed still draws its details.
type Script uint8

// The scripts.
const (
	// Returns is cluster.Pair.CheckReturns.
	Returns Script = iota + 1
	// TwoHistories is cluster.Pair.CheckTwoHistories.
	TwoHistories
	// StopsInTurn is cluster.Pair.CheckStopsInTurn.
	StopsInTurn
)

// choosePair makes the plan that of a copyset with two replicas.
func (o *Options) choosePair(p *cluster.Plan) {
	if o.Pair && o.Seed%3 == 0 { // so that the differences of returns keep blocks
		p.WithCatchUps()
	}
	p.WithPair(o.Seed)
	o.Links = o.Links || o.Pair && o.Seed%4 == 0
	if o.Script != 0 {
		p.Script()
	}
	if o.Bug != NoBug {
		p.Copies = o.Bug == StaleCopyServes
		p.Reverts = o.Bug == WitnessReverted
		p.Restores = p.Restores || o.Bug.restores()
		p.Resizes = p.Resizes || o.Bug == ThirdVoterUnreported || o.Bug == RecordNotResumed
	}
}

// attachPair connects the metaservers of a copyset with two replicas to the faults, the checks and the bug.
func (s *simulation) attachPair(b *bugHooks) {
	h := s.hooks
	h.Decide, h.Forget, h.Ordering = b.decide, b.forget, b.ordering
	if s.opts.Script == 0 {
		h.Accepted = s.nemesis.DisturbOrder
	}
	if s.opts.Script == TwoHistories { // which break what these check
		h.Sent = cluster.NewHooks().Sent
	} else {
		h.Stepped = s.checker.Current
		h.Diverged = func(a *cluster.Active) { s.Find("metaserver %d finds two histories", a.Revision) }
	}
}

// runScript runs Options.Script, and then the checks that apply to it.
func (s *simulation) runScript() {
	script := map[Script]func(){
		Returns: s.Pair.CheckReturns, TwoHistories: s.Pair.CheckTwoHistories, StopsInTurn: s.Pair.CheckStopsInTurn,
	}[s.opts.Script]

	done := false
	s.Meta.Serve()
	s.Spawn(nil, "script", func() {
		script()
		done = true
	})
	if !s.Until(s.Now+faultsMax, func() bool { return done }) {
		s.Find("the script does not end within %v", faultsMax)
	}
	if s.opts.Script != TwoHistories {
		s.nemesis.Heal()
		s.checker.Check()
	}
}
