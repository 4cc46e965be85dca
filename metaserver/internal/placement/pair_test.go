package placement

import (
	"slices"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// newPair returns a copyset whose peer n is on chunkserver n, with these roles. Peer 1 leads, all are up to date, and the
// voters are current.
func newPair(roles ...Role) *CopysetState {
	const version, commit, token = 5, 1000, 77
	s := &CopysetState{
		Record:  &Copyset{ID: 1, Founded: true, ConfVersion: version, Pair: &PairRecord{Record: takeover.Record{Token: token}}},
		Reports: map[layout.ChunkserverID]*ReplicaReport{},
		Mode:    ModePair,
		Pair:    PairState{Want: 2, InUse: true, Hosts: map[layout.ChunkserverID]takeover.Host{}, Token: token + 1},
	}
	var members []Member
	for i, role := range roles {
		p := Peer{ID: layout.PeerID(i + 1), Chunkserver: layout.ChunkserverID(i + 1), Role: role, Seen: true}
		s.Record.Peers = append(s.Record.Peers, p)
		members = append(members, Member{ID: p.ID, Chunkserver: p.Chunkserver, Role: role, Match: commit})
		if role == Voter {
			s.Record.Pair.Current = append(s.Record.Pair.Current, p.ID)
		}
	}
	for _, p := range s.Record.Peers {
		s.Pair.Hosts[p.Chunkserver] = takeover.Host{Fenced: true}
		s.Reports[p.Chunkserver] = &ReplicaReport{
			Peer: p.ID, Leader: p.ID == 1, ConfVersion: version, Members: slices.Clone(members), Commit: commit, Applied: commit,
			Confirmed: token, Settled: true, Pair: true,
		}
	}
	s.Leader = s.Reports[1]
	s.LeaderOn = 1
	return s
}

func TestPromotionOfReturningLearner(t *testing.T) {
	for name, hinder := range map[string]func(*CopysetState){
		"":                         func(*CopysetState) {},
		"behind":                   func(s *CopysetState) { s.Leader.Members[1].Match -= catchUpMax + 1 },
		"lags":                     func(s *CopysetState) { s.Leader.Members[1].Lags = true },
		"earlier term":             func(s *CopysetState) { s.Leader.Term++ },
		"has not heard the leader": func(s *CopysetState) { s.Reports[2].LeaderlessLonger = true },
		"before the takeover":      func(s *CopysetState) { s.Reports[2].ConfVersion-- },
		"replays its log":          func(s *CopysetState) { s.Reports[2].UnappliedBytes = unappliedMax + 1 },
		"out of space":             func(s *CopysetState) { s.Reports[2].Error = "no space" },
		"broken link":              func(s *CopysetState) { s.Pair.Hosts[2] = takeover.Host{Unreached: true} },
		"recent fault":             func(s *CopysetState) { s.Pair.Hosts[2] = takeover.Host{RestsUntil: s.Pair.Now.Add(1)} },
		"maintenance":              func(s *CopysetState) { s.Pair.Hosts[2] = takeover.Host{Maintenance: true} },
		"stopping":                 func(s *CopysetState) { s.Pair.Hosts[2] = takeover.Host{Stopping: true} },
		"voter unlisted":           func(s *CopysetState) { s.Record.Pair.Current = nil },
		"being removed":            func(s *CopysetState) { s.Record.Op = &Operation{Kind: KindRemove, OldPeer: 2, OldChunkserver: 2} },
	} {
		s := newPair(Voter, Learner)
		hinder(s)
		if to, o := TakeoverOrder(s); (to == 1 && o.Action == ActionChange && o.Changes[0].Action == Promote) != (name == "") {
			t.Errorf("%q: %+v to chunkserver %d", name, o, to)
		}
	}
}

func TestSurvivorOfTakeover(t *testing.T) {
	for name, c := range map[string]struct {
		first, second takeover.Host
		survivor      layout.PeerID
	}{
		"nothing":                         {},
		"dead":                            {second: takeover.Host{Dead: true}, survivor: 1},
		"dead, and the other stalls":      {first: takeover.Host{Stalled: true}, second: takeover.Host{Dead: true}},
		"dead, and the other stops":       {first: takeover.Host{Stopping: true}, second: takeover.Host{Dead: true}},
		"dead, and the other maintained":  {first: takeover.Host{Maintenance: true}, second: takeover.Host{Dead: true}, survivor: 1},
		"dead, and needed":                {second: takeover.Host{Dead: true, Needed: true}},
		"lost, and needed":                {second: takeover.Host{Lost: true, Needed: true}, survivor: 1},
		"both maintained":                 {first: takeover.Host{Maintenance: true}, second: takeover.Host{Maintenance: true}},
		"stops, and the other maintained": {first: takeover.Host{Maintenance: true}, second: takeover.Host{Stopping: true}, survivor: 1},
	} {
		s := newPair(Voter, Voter)
		s.Pair.Hosts[1], s.Pair.Hosts[2] = c.first, c.second
		next, _ := Advance(s)
		if next.TakeoverOrdered() != (c.survivor != 0) || c.survivor != 0 && !next.Pair.Has(c.survivor) {
			t.Errorf("%s: %+v", name, next.Pair)
		}
	}
}

// TestMembershipWithoutLeader: the voter takes over again if the other fails just after its promotion.
func TestMembershipWithoutLeader(t *testing.T) {
	s := newPair(Voter, Learner)
	s.Reports[1].ConfVersion++
	s.Reports[1].Members[1].Role = Voter
	s.Reports[1].Leader = false
	s.Leader, s.LeaderOn = nil, 0
	s.Pair.Hosts[2] = takeover.Host{Dead: true}
	delete(s.Reports, 2)
	if next, _ := Advance(s); next.voters() != 2 || !next.TakeoverOrdered() || !next.Pair.Has(1) {
		t.Errorf("%+v, %+v", next, next.Pair)
	}
}

// TestMembershipBeforeTakeover: a change that the takeover is about to undo is not adopted.
func TestMembershipBeforeTakeover(t *testing.T) {
	s := newPair(Voter, Voter)
	s.Record.Pair.Record = takeover.Record{Current: []layout.PeerID{2}, Number: 1, Ordered: true, Token: 1}
	s.Leader.ConfVersion++
	if next, _ := Advance(s); next.ConfVersion != s.Record.ConfVersion {
		t.Errorf("%+v", next)
	}
}

// TestThirdVoterFails: no replica is current until the membership changes, so the learner is not waited for.
func TestThirdVoterFails(t *testing.T) {
	s := newPair(Voter, Voter, Learner)
	s.Pair.Want = 3
	growing, _ := Advance(s)
	s.Pair.Hosts[3] = takeover.Host{Dead: true}
	if _, to, o := Step(s); to != 0 {
		t.Errorf("while both voters are current: %+v", o)
	}
	s.Record = growing
	if _, to, o := Step(s); to != 1 || o.Changes[0] != (MemberChange{3, 3, RemoveMember}) {
		t.Errorf("%+v to chunkserver %d", o, to)
	}
}

// TestNewPeerRests: the old peer of a move keeps its vote while the new one waits after a fault.
func TestNewPeerRests(t *testing.T) {
	s := newPair(Voter, Voter, Learner)
	s.Record.Op = &Operation{Kind: KindDrain, OldPeer: 2, OldChunkserver: 2, NewPeer: 3, NewChunkserver: 3}
	s.Pair.Hosts[3] = takeover.Host{RestsUntil: s.Pair.Now.Add(1)}
	if next, _ := Advance(s); next.TakeoverOrdered() {
		t.Errorf("while it rests: %+v", next.Pair)
	}
	s.Pair.Now = s.Pair.Now.Add(1)
	if next, _ := Advance(s); !next.TakeoverOrdered() || !next.Pair.Has(1) {
		t.Errorf("afterwards: %+v", next.Pair)
	}
}

// TestOldPeerStaysUntilConfirmed: a move removes the old peer only when both voters are current.
func TestOldPeerStaysUntilConfirmed(t *testing.T) {
	s := newPair(Voter, Learner, Voter)
	s.Record.Op = &Operation{Kind: KindDrain, OldPeer: 2, OldChunkserver: 2, NewPeer: 3, NewChunkserver: 3}
	if step, to, _ := Step(s); step != StepRemove || to != 1 {
		t.Errorf("both are current: %q to chunkserver %d", step, to)
	}
	s.Record.Pair.Current = []layout.PeerID{1}
	if step, to, _ := Step(s); step != StepConfirm || to != 0 {
		t.Errorf("one is current: %q to chunkserver %d", step, to)
	}
}

func TestDiverged(t *testing.T) {
	alone := func(s *CopysetState) {
		s.Reports[2].Members = []Member{{ID: 1, Chunkserver: 1, Role: Learner}, {ID: 2, Chunkserver: 2}}
	}
	for name, c := range map[string]struct {
		change   func(*CopysetState)
		diverged bool
	}{
		"an ordinary learner":         {func(*CopysetState) {}, false},
		"two sole voters":             {alone, true},
		"another leader was heard":    {func(s *CopysetState) { s.Leader.OtherHistory = true }, true},
		"a promotion is in one's log": {func(s *CopysetState) { alone(s); s.Leader.Settled = false }, false},
		"a salvage has chosen":        {func(s *CopysetState) { alone(s); s.Leader.Salvage = 2 }, false},
	} {
		s := newPair(Voter, Learner)
		s.Record.Removed = []Peer{{ID: 3, Chunkserver: 3, Role: Learner}}
		s.Reports[3] = &ReplicaReport{Peer: 3}
		c.change(s)
		s.Classify(2, func() PairState { return s.Pair })
		next, _ := Advance(s)
		removes := len(Orders(nil, s, 3, 0)) > 0
		if next.Pair.TwoHistories != c.diverged || removes == c.diverged {
			t.Errorf("%s: %+v, and a replica is deleted: %v", name, next.Pair, removes)
		}
	}
}

// TestLaterTakeoverIsNotSuperseded: restored metadata does not delete an unknown replica that may have the newest data.
func TestLaterTakeoverIsNotSuperseded(t *testing.T) {
	s := newPair(Voter, Learner)
	unknown := &ReplicaReport{Peer: 9, ConfVersion: 4}
	if !s.Record.Supersedes(s.Leader, unknown) {
		t.Error("an earlier state is kept")
	}
	unknown.Takeover = 1
	if s.Record.Supersedes(s.Leader, unknown) {
		t.Error("a later takeover is deleted")
	}
}
