package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A copyset with two replicas follows the rules of package takeover. These files connect them with the rest of placement:
//
//	pair.go           the record, and when a copyset follows the rules
//	pair_state.go     which replicas have failed, should leave, or may vote again
//	pair_sides.go     which zone continues if the voters cannot reach each other
//	pair_orders.go    the orders, and the steps of an operation
//	pair_recovery.go  restores, stale directories, two histories, and salvages

// PairRecord is the stored state of a copyset that follows the rules for two replicas. It is immutable.
type PairRecord struct {
	takeover.Record
	// OneCopyUnixMs is the time of the takeover since which only one replica has been current. It is 0 if there was none, or
	// if a restore has lost it. It is for display only.
	OneCopyUnixMs int64 `json:"one_copy_unix_ms,omitempty"`
	// TwoHistories is set once two replicas have each continued alone, until a salvage has chosen between them.
	TwoHistories bool `json:"two_histories,omitempty"`
}

// PairState is what the rules need besides a copyset's record and reports.
type PairState struct {
	// Want is the pool's number of replicas.
	Want int
	// Undisturbed is true if both members are current and working, and nothing suggests a change. Hosts has the chunkservers of
	// the members otherwise.
	Undisturbed bool
	Hosts       map[layout.ChunkserverID]Host
	// Shutdown is true while the whole cluster is being stopped, and Salvaging while the copyset is being salvaged.
	Shutdown, Salvaging bool
	// TransferOverdue is true if a planned takeover has waited long enough for its survivor to become the leader.
	TransferOverdue bool
	// JustCommitted is the number of entries by which the leader's commit index has risen in the last moment.
	JustCommitted uint64
	// Token is a random number other than 0, for a new record.
	Token uint64
	Now   time.Time
}

// IsPair reports whether a copyset needs a PairState, because it has Pair or may be about to. want is its pool's
// number of replicas. After a restore of the metadata, only the reports may show it.
func (s *CopysetState) IsPair(want int) bool {
	return s.Record.Pair != nil || want == 2 && s.Record.voters() <= 2 || s.reportsPair()
}

// reportsPair reports whether the stored membership, or a later one, follows a confirmation or a takeover.
func (s *CopysetState) reportsPair() bool {
	for _, rep := range s.Reports {
		if rep.ConfVersion >= s.Record.ConfVersion && rep.showsPair() {
			return true
		}
	}
	return false
}

// showsPair reports whether a takeover may have been ordered for the reported membership, or may have left a learner in it.
func (r *ReplicaReport) showsPair() bool { return r.Pair && len(r.Members) >= 2 }

// voters returns the number of voters.
func (r *Copyset) voters() (n int) {
	for _, p := range r.Peers {
		if p.Role == Voter {
			n++
		}
	}
	return n
}

// TwoVoters returns the voters of a copyset with two copies, if both replicas vote.
func (r *Copyset) TwoVoters() (voters [2]Peer, ok bool) {
	if r.Pair == nil || r.voters() != len(voters) {
		return voters, false
	}
	n := 0
	for _, p := range r.Peers {
		if p.Role == Voter {
			voters[n] = p
			n++
		}
	}
	return voters, true
}

// Current returns the members that have every acknowledged write. It is empty if that is unknown, and for a copyset without
// Pair.
func (r *Copyset) Current() []Peer {
	return slices.DeleteFunc(slices.Clone(r.Peers), func(p Peer) bool { return r.Pair == nil || !r.Pair.Has(p.ID) })
}

// Returning returns the learner that a takeover has left behind, while the copyset has one voter. An operation may be
// replacing it.
func (r *Copyset) Returning() (Peer, bool) {
	i := slices.IndexFunc(r.Peers, r.formerVoter)
	if r.Pair == nil || i < 0 || r.voters() != 1 {
		return Peer{}, false
	}
	return r.Peers[i], true
}

// formerVoter reports whether a member is a learner that no operation has added.
func (r *Copyset) formerVoter(p Peer) bool {
	if p.Role != Learner || r.Op != nil && r.Op.NewPeer == p.ID {
		return false
	}
	return !slices.ContainsFunc(r.Removed, func(q Peer) bool { return q.ID == p.ID })
}

// awaits reports whether a member is a learner that holds the place of a voter. It counts as an unavailable replica until it
// votes again, or an operation has replaced it.
func (s *CopysetState) awaits(p Peer) bool {
	r := s.Record
	if s.Pair == nil || !r.formerVoter(p) {
		return false
	}
	var replaced layout.PeerID
	if r.Op != nil && !r.Op.Last().Abort {
		replaced = r.Op.Last().OldPeer
	}
	if p.ID == replaced {
		return true
	}
	if s.growing() && s.fails(p) {
		return false
	}

	places := max(s.Pair.Want, 2) - r.voters()
	if r.votes(replaced) && r.votes(r.Op.NewPeer) {
		places++
	}
	for _, q := range r.Peers {
		if q.ID < p.ID && q.ID != replaced && r.formerVoter(q) {
			places--
		}
	}
	return places > 0
}

// growing reports whether a third voter may be promoted at any moment. No takeover is possible until the membership changes, so
// a learner that fails meanwhile is removed immediately.
func (s *CopysetState) growing() bool {
	t := s.Record.Pair
	return s.Pair != nil && t != nil && t.Growing != 0 && t.Growing == s.Record.ConfVersion
}

// Deposed reports whether a replica that claims to lead has yet to learn of a takeover.
func (r *Copyset) Deposed(rep *ReplicaReport) bool {
	return r.Pair != nil && rep.ConfVersion < r.ConfVersion && !r.votes(rep.Peer)
}

// membership returns the report from which the record takes its members, or nil. With two copies it need not be a leader's: a
// voter that fails just after its promotion leaves none.
func (s *CopysetState) membership() *ReplicaReport {
	t := s.Record.Pair
	if t == nil || !s.Record.Founded {
		return s.Leader
	}
	var best *ReplicaReport
	for _, rep := range s.Reports {
		newer := rep.ConfVersion > s.Record.ConfVersion && (best == nil || rep.ConfVersion > best.ConfVersion)
		if newer && t.Believes(&takeover.Report{Takeover: rep.Takeover}) {
			best = rep
		}
	}
	return best
}

// advancePair updates the Pair of r, which has the latest membership, and reports whether they have changed.
func (s *CopysetState) advancePair(r *Copyset) bool {
	if s.Pair == nil || s.Pair.Undisturbed || s.Pair.Salvaging {
		return false
	}
	before := r.Pair
	latest := *s
	latest.Record = r
	state := latest.takeoverState()
	if !takeover.Applies(before != nil || state.Active, state) {
		r.Pair = nil
		return before != nil
	}

	next := PairRecord{Record: takeover.Record{Token: s.Pair.Token}}
	if before != nil {
		next = *before
	}
	if r.Founded {
		next.Record = takeover.Advance(next.Record, state)
	}
	switch {
	case len(next.Current) == 2:
		next.OneCopyUnixMs = 0
	case next.Ordered && next.OneCopyUnixMs == 0:
		next.OneCopyUnixMs = s.Pair.Now.UnixMilli()
	}
	if before != nil && before.Equal(next.Record) && before.OneCopyUnixMs == next.OneCopyUnixMs {
		return false
	}
	r.Pair = &next
	return true
}

// TakeoverOrdered reports whether a takeover is stored, and its survivor has yet to apply it.
func (r *Copyset) TakeoverOrdered() bool { return r.Pair != nil && r.Pair.Ordered }

// LacksMajority reports whether the only voter of a copyset with two copies would outvote the other replica in a comparison of
// their digests, although either may be wrong.
func (r *Copyset) LacksMajority() bool { return r.Pair != nil && r.voters() == 1 }
