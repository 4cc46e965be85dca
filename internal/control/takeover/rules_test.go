package takeover

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

const (
	a, b, c = layout.PeerID(1), layout.PeerID(2), layout.PeerID(3)
	version = 5
	token   = 77
)

// An edit changes a state.
type edit func(*State)

// state returns a copyset with the confirmed voters a and b after the edits. a leads.
func state(edits ...edit) *State {
	s := &State{Version: version, Want: 2, InUse: true}
	for _, p := range []layout.PeerID{a, b} {
		report := &Report{Leader: p == a, Version: version, Confirmed: token, Settled: true}
		s.Replicas = append(s.Replicas, Replica{Peer: p, Voter: true, Fenced: true, Report: report})
	}
	for _, e := range edits {
		e(s)
	}
	return s
}

func replica(p layout.PeerID, f func(*Replica)) edit { return func(s *State) { f(&s.Replicas[p-1]) } }

func report(p layout.PeerID, f func(*Report)) edit {
	return func(s *State) { f(s.Replicas[p-1].Report) }
}

func stored(r Record) edit         { return func(s *State) { s.Record = r } }
func want(n int) edit              { return func(s *State) { s.Want = n } }
func failed(p layout.PeerID) edit  { return replica(p, func(p *Replica) { p.Dead = true }) }
func silent(p layout.PeerID) edit  { return replica(p, func(p *Replica) { p.Report = nil }) }
func leaving(p layout.PeerID) edit { return replica(p, func(p *Replica) { p.Maintenance = true }) }
func ready(p layout.PeerID) edit {
	return replica(p, func(p *Replica) { p.Wanted, p.KeepsUp = true, true })
}
func voter(p layout.PeerID) edit    { return replica(p, func(p *Replica) { p.Voter = true }) }
func behind(p layout.PeerID) edit   { return report(p, func(r *Report) { r.Version-- }) }
func ahead(p layout.PeerID) edit    { return report(p, func(r *Report) { r.Version++ }) }
func changing(p layout.PeerID) edit { return report(p, func(r *Report) { r.Settled = false }) }
func unfenced(p layout.PeerID) edit { return replica(p, func(p *Replica) { p.Fenced = false }) }
func oldToken(p layout.PeerID) edit { return report(p, func(r *Report) { r.Confirmed = token - 1 }) }

func outvoted(p layout.PeerID) edit { return replica(p, func(p *Replica) { p.Outvoted = true }) }
func needed(p layout.PeerID) edit   { return replica(p, func(p *Replica) { p.Needed = true }) }
func lost(p layout.PeerID) edit     { return replica(p, func(p *Replica) { p.Lost = true }) }
func stopping(p layout.PeerID) edit { return replica(p, func(p *Replica) { p.Stopping = true }) }
func slow(p layout.PeerID) edit     { return replica(p, func(p *Replica) { p.Delay = 2 * slowDisk }) }
func cutOff(p layout.PeerID) edit   { return replica(p, func(p *Replica) { p.Unreached = true }) }

func soleVoter(p layout.PeerID) edit {
	return report(p, func(r *Report) { r.SoleVoter = true })
}

func took(p layout.PeerID, n uint64) edit { return report(p, func(r *Report) { r.Takeover = n }) }

func leaderless(s *State) { s.Replicas[0].Report.Leader = false }
func idle(s *State)       { s.InUse = false }
func overdue(s *State)    { s.Replicas[0].Overdue, s.Replicas[1].Overdue = true, true }
func active(s *State)     { s.Active = true }
func withoutB(s *State)   { s.Replicas = s.Replicas[:1] }

// alone makes a the only voter, and b a learner.
func alone(s *State) {
	s.Replicas[0].Report.SoleVoter = true
	s.Replicas[1].Voter = false
}

// learner adds c, which is ready.
func learner(s *State) {
	s.Replicas = append(s.Replicas, Replica{Peer: c, Wanted: true, KeepsUp: true, Fenced: true, Report: &Report{Version: version, Settled: true}})
}

func listed(number uint64, current ...layout.PeerID) Record {
	return Record{Current: current, Number: number, Token: token}
}

func ordered(number uint64, survivor layout.PeerID) Record {
	return Record{Current: []layout.PeerID{survivor}, Number: number, Ordered: true, Token: token}
}

func TestAdvanceAndNext(t *testing.T) {
	none, both, onlyA := listed(0), listed(0, a, b), listed(1, a)
	growing := Record{Token: token, Growing: version}
	abandoned := Record{Token: token, Growing: version - 1}
	relisted := Record{Current: both.Current, Token: token, Growing: version - 1}
	wait, confirm := Step{}, Step{Action: Confirm}
	otherHistory := report(a, func(r *Report) { r.OtherHistory = true })

	for _, tt := range []struct {
		name   string
		before Record
		state  *State
		after  Record
		step   Step
	}{
		{"both confirmed", none, state(), both, wait},
		{"the list continues the highest takeover number", none, state(took(b, 4)), listed(4, a, b), wait},
		{"a voter is silent", none, state(silent(b)), none, confirm},
		{"a voter has an earlier confirmation", none, state(oldToken(b)), none, confirm},
		{"a voter has an earlier membership", none, state(behind(b)), none, confirm},
		{"a voter has a change under way", none, state(changing(b)), none, confirm},
		{"a voter obeys an earlier metaserver", none, state(unfenced(b)), none, confirm},
		{"three voters are not listed", none, state(learner, voter(c)), none, wait},
		{"a sole voter needs no confirmation", none, state(alone, oldToken(a), silent(b)), listed(0, a), wait},
		{"a sole voter has a change under way", none, state(alone, changing(a), ready(b)), none, wait},
		{"silence is no failure", both, state(silent(b)), both, wait},

		{"the follower fails", both, state(failed(b), silent(b)), ordered(1, a), Step{TakeOver, a}},
		{"the leader fails", both, state(failed(a)), ordered(1, b), Step{TakeOver, b}},
		{"the number exceeds the survivor's", both, state(failed(b), silent(b), took(a, 9)), ordered(10, a), Step{TakeOver, a}},
		{"both fail", both, state(failed(a), failed(b)), both, wait},
		{"the survivor is silent", both, state(failed(b), silent(a)), both, wait},
		{"the survivor is not current", onlyA, state(failed(a), oldToken(b)), onlyA, confirm},
		{"nothing is known", none, state(failed(b), silent(b)), none, confirm},
		{"a promoted voter fails", onlyA, state(leaderless, failed(b), silent(b)), ordered(2, a), Step{TakeOver, a}},

		{"hosts wait, and a side has lost", both, state(overdue, outvoted(a)), ordered(1, b), Step{TakeOver, b}},
		{"hosts wait, and no side is chosen yet", both, state(overdue), both, wait},
		{"hosts wait for a silent voter", both, state(overdue, silent(b)), ordered(1, a), Step{TakeOver, a}},
		{"hosts wait for a slow disk", both, state(overdue, slow(b), outvoted(a)), ordered(1, a), Step{TakeOver, a}},
		{"hosts wait for two slow disks", both, state(overdue, slow(a), slow(b), outvoted(a)), both, wait},
		{"a broken link outweighs a slow disk", both, state(overdue, slow(b), outvoted(a), cutOff(a), cutOff(b)), ordered(1, b), Step{TakeOver, b}},
		{"the winner is not current", onlyA, state(overdue, outvoted(a), oldToken(b)), ordered(2, a), Step{TakeOver, a}},
		{"no host waits for the loser", both, state(outvoted(a), slow(a)), both, wait},

		{"a voter of an idle pool fails", both, state(idle, failed(b)), both, wait},
		{"it stops", both, state(idle, stopping(b)), both, wait},
		{"it is in maintenance", both, state(idle, leaving(b)), ordered(1, a), Step{TakeOver, a}},
		{"it is lost", both, state(idle, lost(b)), ordered(1, a), Step{TakeOver, a}},

		{"a needed disk fails", both, state(needed(b), failed(b)), both, wait},
		{"hosts wait for it", both, state(needed(b), overdue, slow(b)), both, wait},
		{"it leaves", both, state(needed(b), leaving(b)), both, wait},
		{"it is lost too", both, state(needed(b), lost(b)), ordered(1, a), Step{TakeOver, a}},

		{"the follower leaves", both, state(leaving(b)), ordered(1, a), Step{TakeOver, a}},
		{"the leader leaves", both, state(leaving(a)), both, Step{Transfer, b}},
		{"a voter leaves without a leader", both, state(leaderless, leaving(a)), ordered(1, b), Step{TakeOver, b}},
		{"both leave", both, state(leaving(a), leaving(b)), both, wait},
		{"one leaves and the other fails", both, state(leaving(b), failed(a)), ordered(1, b), Step{TakeOver, b}},
		{"the only current voter leaves", onlyA, state(leaving(a), oldToken(b)), onlyA, confirm},

		{"an order outlasts its reason", ordered(1, a), state(), ordered(1, a), Step{TakeOver, a}},
		{"an order outlasts its survivor", ordered(1, a), state(failed(a), silent(a)), ordered(1, a), Step{TakeOver, a}},
		{"the survivor reports an earlier takeover", ordered(2, a), state(took(a, 1)), ordered(2, a), Step{TakeOver, a}},
		{"the survivor's membership is not stored", ordered(1, a), state(took(a, 1), ahead(a)), ordered(1, a), Step{TakeOver, a}},
		{"the survivor has taken over", ordered(1, a), state(alone, took(a, 1)), onlyA, wait},

		{"a learner returns", onlyA, state(alone, ready(b)), onlyA, Step{Promote, b}},
		{"a learner is behind", onlyA, state(alone), onlyA, wait},
		{"a learner has failed", onlyA, state(alone, ready(b), failed(b)), onlyA, wait},
		{"a learner leaves", onlyA, state(alone, ready(b), leaving(b)), onlyA, wait},
		{"a move promotes the other learner", onlyA, state(alone, learner), onlyA, Step{Promote, c}},
		{"the return is confirmed", onlyA, state(), listed(1, a, b), wait},

		{"a third voter empties the list", both, state(want(3), learner), growing, Step{Promote, c}},
		{"a third voter needs both reports", both, state(want(3), learner, unfenced(b)), both, wait},
		{"a third voter is not wanted", both, state(learner), both, wait},
		{"a takeover precedes a third voter", both, state(want(3), learner, failed(b)), ordered(1, a), Step{TakeOver, a}},
		{"a third voter is no longer wanted", growing, state(learner), growing, Step{Promote, c}},
		{"the third voter has failed", growing, state(want(3), learner, failed(c)), growing, wait},
		{"a voter fails before the third", growing, state(want(3), learner, failed(b)), growing, Step{Promote, c}},
		{"the third voter is removed", abandoned, state(want(3)), relisted, wait},

		{"two sole voters", none, state(alone, soleVoter(b), ready(b)), none, wait},
		{"a sole voter hears another leader", onlyA, state(alone, otherHistory, ready(b)), onlyA, wait},
		{"a late report of a former sole voter", onlyA, state(alone, took(a, 1), soleVoter(b), ready(b)), onlyA, Step{Promote, b}},
		{"a former sole voter has yet to apply", onlyA, state(alone, soleVoter(b), changing(b), ready(b)), onlyA, Step{Promote, b}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.state.Record = tt.before
			after := Advance(tt.state)
			if !after.Equal(tt.after) {
				t.Errorf("record %+v, want %+v", after, tt.after)
			}
			tt.state.Record = after
			if step := Next(tt.state); step != tt.step {
				t.Errorf("step %+v, want %+v", step, tt.step)
			}
		})
	}
}

func TestApplies(t *testing.T) {
	for _, tt := range []struct {
		name       string
		have, want bool
		state      *State
	}{
		{"two replicas", false, true, state()},
		{"from one to two", false, true, state(withoutB)},
		{"from three to two", false, false, state(learner, voter(c))},
		{"from two to three", true, true, state(want(3), learner)},
		{"from two to three, one voter left", true, true, state(want(3), withoutB)},
		{"three voters", true, false, state(want(3), learner, voter(c))},
		{"three replicas, one being replaced", false, false, state(want(3), learner)},
		{"from two to one", true, true, state(want(1), alone)},
		{"one replica", true, false, state(want(1), active, withoutB)},
		{"one replica that moves", false, false, state(want(1))},
		{"metadata from a time with three replicas", false, true, state(want(3), active)},
		{"metadata from a time with one replica", false, true, state(want(1), active)},
	} {
		if got := Applies(tt.have, tt.state); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}
