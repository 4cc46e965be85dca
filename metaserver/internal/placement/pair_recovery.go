package placement

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Forget returns the state after a restore of the metadata or a salvage, in which no replica is known to be current. t may be nil.
// token is a random number other than 0.
func (t *PairRecord) Forget(token uint64) *PairRecord {
	if t == nil {
		return nil
	}
	next := *t
	next.Record = t.Record.Forget(token)
	return &next
}

// Doubt returns the record after the directory of a chunkserver was accepted although it may be stale. It returns r if that
// changes nothing. token is a random number other than 0.
//
// If the chunkserver has the only voter, the learners are removed. They may have applied entries that it has lost, and would
// then differ from it unnoticed.
func (r *Copyset) Doubt(cs layout.ChunkserverID, token uint64) *Copyset {
	doubted, member := r.On(cs)
	if r.Pair == nil || !member {
		return r
	}
	next := r.clone()
	t := *r.Pair
	t.Record = t.Doubt(doubted.ID, token)
	next.Pair = &t
	if doubted.Role != Voter || r.voters() > 1 {
		return next
	}

	for _, p := range r.Peers {
		if p.Role == Learner {
			next.remove(p)
		}
	}
	if op := r.Op; op != nil && op.NewPeer != 0 && op.NewPeer != doubted.ID {
		next.remove(Peer{ID: op.NewPeer, Chunkserver: op.NewChunkserver, Role: Learner})
	}
	next.Op = nil
	return next
}

// revertMembership gives r the earlier membership of its voters, if their accepted directories lack the stored one, and reports
// whether it has. They could never reach that version, because a copyset gets no orders until its leader has it.
func (s *CopysetState) revertMembership(r *Copyset) bool {
	if s.Pair.Salvaging || r.Pair == nil || len(r.Pair.Current) > 0 {
		return false
	}
	var newest *ReplicaReport
	for _, rep := range s.Reports {
		if newest == nil || rep.ConfVersion > newest.ConfVersion {
			newest = rep
		}
	}
	if newest == nil || len(newest.Members) == 0 || newest.ConfVersion >= r.ConfVersion {
		return false
	}
	if !s.evidence().AgreedOn(newest.ConfVersion) { // a voter may still reach it
		return false
	}

	r.ConfVersion = 0
	adopt(r, newest)
	r.Removed = slices.DeleteFunc(r.Removed, func(p Peer) bool { return r.votes(p.ID) })
	r.Pair = r.Pair.Forget(s.Pair.Token)
	return true
}

// hasTwoHistories reports whether the record or the reports show that two replicas have each continued alone.
func (s *CopysetState) hasTwoHistories() bool {
	switch t := s.Record.Pair; {
	case t != nil && t.TwoHistories:
		return true
	case s.Pair.Undisturbed || s.Pair.Salvaging:
		return false
	}

	// A salvage has given up the histories that lack it.
	var salvage uint64
	for _, rep := range s.Reports {
		salvage = max(salvage, rep.Salvage)
	}
	var all takeover.State // also former members
	for _, rep := range s.Reports {
		if rep.Salvage == salvage {
			report := &takeover.Report{SoleVoter: rep.soleVoter(), Takeover: rep.Takeover, Settled: rep.Settled, OtherHistory: rep.OtherHistory}
			all.Replicas = append(all.Replicas, takeover.Replica{Report: report})
		}
	}
	return all.Diverged()
}

// withTwoHistories is Advance for a copyset that has diverged. That is stored, because it must not end when one of the
// chunkservers stops.
func (s *CopysetState) withTwoHistories() (*Copyset, bool) {
	var t PairRecord
	switch before := s.Record.Pair; {
	case before == nil:
		t.Record = takeover.Record{Token: s.Pair.Token}
	case before.TwoHistories:
		return s.Record, false
	default:
		t = *before
	}
	t.TwoHistories = true
	t.Current = nil
	t.Ordered = false

	next := s.Record.clone()
	next.Pair = &t
	return next, true
}

// judgePair completes what Remains has found.
func (l *Loss) judgePair(c *Cluster, s *CopysetState, r *Remains) {
	t := s.Record.Pair
	if t == nil {
		return
	}
	if len(r.Survivors) > 0 && !t.Has(r.Survivors[0].Peer) {
		r.OutdatedUnixMs = t.OneCopyUnixMs
	}
	if !t.TwoHistories {
		return
	}

	// The terms of two histories cannot be compared, and a learner may belong to the one that was given up.
	if slices.ContainsFunc(r.Survivors, Survivor.isVoter) {
		r.Survivors = slices.DeleteFunc(r.Survivors, func(v Survivor) bool { return !v.isVoter() })
	}
	competing := len(r.Survivors) > 1 && slices.ContainsFunc(r.Survivors, Survivor.soleVoter)
	r.Undecided = competing || !slices.ContainsFunc(s.Record.Involved(), l.has)
	r.Hopeless = true
	r.OutdatedUnixMs = 0
	r.Absent = l.absent(c, s, true)
}

// canTakeOver reports whether a voter is current, and so needs no other. There is no takeover once a salvage has begun.
func (s *CopysetState) canTakeOver(p Peer) bool {
	return s.Record.takeovers().Has(p.ID) && !s.Pair.Salvaging
}
