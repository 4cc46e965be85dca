package etcdmembers

import (
	"cmp"
	"slices"
	"time"
)

const (
	// Wanted is the number of members.
	Wanted = 3
	// learnerMax is how long a learner may be unhealthy before it is replaced, if there is a machine for that.
	learnerMax = 2 * time.Minute
	// pairMax is how long two voters wait for a third before one of them becomes a learner again.
	pairMax = time.Minute
)

// Member is a member of etcd.
type Member struct {
	// Name is the name of its data directory, and ID is etcd's id.
	Name string
	ID   uint64
	// Machine is the id of its machine, MachineName the name, and Address the daemon's HOST:PORT. Each is empty if it is
	// not known.
	Machine, MachineName, Address string
	Zone                          string
	Learner, Leader               bool
	// Healthy is set if it follows the leader and has caught up. Otherwise Down is for how long it has not been.
	Healthy bool
	Down    time.Duration
	// Sync is how long the latest syncs of its disk took at least, or 0 if it does not report that.
	Sync time.Duration
	// Responds is set if the daemon on its machine responds.
	Responds bool
	// Gone is set if it has to be removed: its machine is leaving or was removed, or its directory is lost.
	Gone bool
	// Local is set if the active metaserver runs on its machine.
	Local bool
	// Expected is set if its machine may be down as planned, and Draining if another machine should get the member.
	Expected, Draining bool
}

// Spare is a machine that could run a member: its daemon responds and has none.
type Spare struct {
	// Name is the name of its data directory.
	Name          string
	Machine, Zone string
}

// View is the input of a decision. etcd had a quorum when it was built.
type View struct {
	Members []Member
	// Spares are in the order of preference.
	Spares []Spare
	// Pair is for how long there have been exactly two voters.
	Pair time.Duration
	// Machines is the number of registered machines.
	Machines int
	// Recovered is when etcd was forced into a new cluster, if that was within the last week. Otherwise it is zero.
	Recovered time.Time
	// At is the time of the observation.
	At time.Time
}

// Action is the kind of a Step.
type Action int

// The actions.
const (
	// Wait means that there is nothing to do, or that nothing is safe.
	Wait Action = iota
	// Add adds a spare as a learner.
	Add
	// Promote gives a learner a vote.
	Promote
	// Lead makes a voter the leader.
	Lead
	// Remove removes a member.
	Remove
)

// String returns the action for a log.
func (a Action) String() string { return [...]string{"wait", "add", "promote", "lead", "remove"}[a] }

// Step is one change of the membership.
type Step struct {
	Action Action
	// Name is the name of the member or spare.
	Name string
}

func (v *View) where(f func(*Member) bool) (out []Member) {
	for _, m := range v.Members {
		if f(&m) {
			out = append(out, m)
		}
	}
	return out
}

func (v *View) voters() []Member { return v.where(func(m *Member) bool { return !m.Learner }) }

// Decide returns the next step. After any step, the healthy voters are a majority of the voters.
func Decide(v *View) Step {
	for _, rule := range []func(*View) Step{removeGone, removeStuck, promote, shrink, add, handOver} {
		if s := rule(v); s.Action != Wait {
			return s
		}
	}
	return Step{}
}

// remove returns the next step towards removing m, or Wait if that would cost the quorum or leave only voters that are
// gone.
func (v *View) remove(m *Member) Step {
	if m.Learner {
		return Step{Remove, m.Name}
	}
	rest := v.where(func(o *Member) bool { return !o.Learner && o.Name != m.Name && o.Healthy })
	heir := slices.IndexFunc(rest, func(o Member) bool { return !o.Gone })
	switch {
	case 2*len(rest) <= len(v.voters())-1, heir < 0 && m.Healthy:
		return Step{}
	case m.Leader && heir >= 0: // avoids an election
		return Step{Lead, rest[heir].Name}
	}
	return Step{Remove, m.Name}
}

// removeGone removes members that are gone, the unhealthy ones first.
func removeGone(v *View) Step {
	for _, healthy := range []bool{false, true} {
		for _, m := range v.where(func(m *Member) bool { return m.Gone && m.Healthy == healthy }) {
			if s := v.remove(&m); s.Action != Wait {
				return s
			}
		}
	}
	return Step{}
}

// removeStuck removes a learner that does not catch up, if its own machine or another one can try again.
func removeStuck(v *View) Step {
	for _, m := range v.Members {
		stuck := m.Learner && !m.Expected && m.Down >= learnerMax
		if stuck && (m.Responds || len(v.Spares) > 0) {
			return Step{Remove, m.Name}
		}
	}
	return Step{}
}

// promote promotes a learner if that leads to three voters, replaces the last voters that are gone, or adds a zone.
func promote(v *View) Step {
	voters := v.voters()
	staying := v.where(func(m *Member) bool { return !m.Learner && m.stays() })
	healthy := v.where(func(m *Member) bool { return !m.Learner && m.Healthy })
	ready := v.where(func(m *Member) bool { return m.Learner && m.Healthy && m.stays() && !m.Expected })
	for _, m := range ready {
		successor := !slices.ContainsFunc(staying, func(m Member) bool { return m.Healthy })
		completes := len(staying) < Wanted && len(staying)+len(ready) >= Wanted
		if 2*(len(healthy)+1) > len(voters)+1 && (successor || completes || v.addsZone(m.Zone)) {
			return Step{Promote, m.Name}
		}
	}
	return Step{}
}

// addsZone reports whether three healthy voters that share a zone would gain one by a member in zone.
func (v *View) addsZone(zone string) bool {
	voters := v.voters()
	zones := map[string]bool{}
	for _, m := range voters {
		if !m.Healthy || m.Gone || m.Expected || m.Zone == "" {
			return false
		}
		zones[m.Zone] = true
	}
	return len(voters) == Wanted && len(zones) < Wanted && zone != "" && !zones[zone]
}

// shrink removes members beyond three, and one of two voters: two are less available than one. The machine of that
// voter then gets a learner.
func shrink(v *View) Step {
	voters := v.voters()
	if slices.ContainsFunc(voters, func(m Member) bool { return m.Gone }) {
		return Step{}
	}
	draining := slices.ContainsFunc(voters, func(m Member) bool { return m.Draining })
	pairEnds := len(voters) == 2 && (v.Pair >= pairMax || draining)
	if len(voters) > Wanted || (pairEnds && !v.thirdIsNear() && !v.paused()) {
		worst := slices.MaxFunc(voters, func(a, b Member) int { return v.dispensable(&a) - v.dispensable(&b) })
		return v.remove(&worst)
	}
	for _, m := range v.Members {
		extra := m.Learner && len(voters) == Wanted
		if extra && (m.Draining || (!draining && !v.addsZone(m.Zone))) {
			return Step{Remove, m.Name}
		}
	}
	return Step{}
}

// thirdIsNear reports whether a further voter can be expected soon.
func (v *View) thirdIsNear() bool {
	learners := v.where(func(m *Member) bool { return m.Learner && !m.Draining })
	return len(learners) == 0 && len(v.Spares) > 0 || slices.ContainsFunc(learners, func(m Member) bool { return m.Down < pairMax })
}

// dispensable ranks a voter for removal.
func (v *View) dispensable(m *Member) (rank int) {
	shared := len(v.where(func(o *Member) bool { return !o.Learner && o.Zone == m.Zone })) > 1
	for _, reason := range []bool{!m.Healthy && !m.Expected, m.Draining, !m.Healthy, shared, !m.Local, !m.Leader} {
		rank *= 2
		if reason {
			rank++
		}
	}
	return rank
}

// add adds a learner if there are fewer than three members, or to move a voter to another zone.
func add(v *View) Step {
	staying := v.where((*Member).stays)
	if len(v.Spares) == 0 || len(v.Members)-len(v.voters()) >= Wanted {
		return Step{}
	}
	inZone := func(s Spare) int { return len(v.where(func(m *Member) bool { return m.stays() && m.Zone == s.Zone })) }
	best := slices.MinFunc(v.Spares, func(a, b Spare) int { return cmp.Compare(inZone(a), inZone(b)) })
	if len(staying) < Wanted || len(v.Members) == Wanted && v.addsZone(best.Zone) {
		return Step{Add, best.Name}
	}
	return Step{}
}

// Needed reports whether a machine's member could not be removed, and returns the voters that would have to be healthy
// for that. If there are none, the member needs a successor.
func (v *View) Needed(machine string) (needed bool, down []Member) {
	i := slices.IndexFunc(v.Members, func(m Member) bool { return m.Machine == machine })
	others := v.where(func(m *Member) bool { return m.Machine != machine && !m.Gone })
	successor := slices.ContainsFunc(others, func(m Member) bool { return m.Healthy }) ||
		slices.ContainsFunc(v.Spares, func(s Spare) bool { return s.Machine != machine })
	voters := slices.DeleteFunc(others, func(m Member) bool { return m.Learner })
	down = slices.DeleteFunc(slices.Clone(voters), func(m Member) bool { return m.Healthy })
	switch {
	case len(voters) == 0: // it is the last voter, or the last voter is leaving and may need it
		return !successor, nil
	case i < 0 || v.Members[i].Learner || !v.Members[i].Healthy:
		return false, nil
	}
	return 2*len(down) >= len(voters), down
}
