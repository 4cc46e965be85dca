package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A pair is a copyset that follows the rules of package takeover. These files connect them with the rest of placement:
//
//	pair.go           the record, and the mode of a copyset
//	pair_state.go     the input of the rules
//	pair_sides.go     the evidence about zones whose voters cannot reach each other
//	pair_orders.go    the orders, and the steps of an operation
//	pair_recovery.go  restores, stale directories, two histories, and salvages

// Mode names the rules by which a copyset is planned.
type Mode uint8

// The modes.
const (
	// ModeOrdinary: operations change its voters.
	ModeOrdinary Mode = iota
	// ModePair: package takeover changes its voters. It has a PairRecord, or is about to get one.
	ModePair
	// ModeDiverged: two replicas of a pair have each continued alone. Its record stays as it is, and it gets no orders, until a
	// salvage has chosen between them.
	ModeDiverged
)

// PairRecord is the stored state of a pair. It is immutable.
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
	Hosts       map[layout.ChunkserverID]takeover.Host
	// Shutdown is true while the whole cluster is being stopped, and Salvaging while the copyset is being salvaged.
	Shutdown, Salvaging bool
	// InUse is true while hosts use the pool, and Waiting while they wait for the disks of these two voters.
	InUse, Waiting bool
	// TransferOverdue is true if a planned takeover has waited long enough for its survivor to become the leader.
	TransferOverdue bool
	// Token is a random number other than 0, for a new record.
	Token uint64
	Now   time.Time
}

// Classify sets Mode and Pair, once the record and the reports are filled in. want is the pool's number of replicas. pair is called
// unless the copyset is ordinary.
func (s *CopysetState) Classify(want int, pair func() PairState) {
	// After a restore of the metadata, only the reports may show a pair.
	if s.Record.Pair == nil && (want != 2 || s.Record.voters() > 2) && !s.reportsPair() {
		return
	}
	s.Pair = pair()
	s.Mode = ModePair
	if s.hasTwoHistories() {
		s.Mode = ModeDiverged
	}
}

// Diverged reports whether the mode is ModeDiverged.
func (s *CopysetState) Diverged() bool { return s.Mode == ModeDiverged }

// with returns the state with a later record.
func (s *CopysetState) with(r *Copyset) *CopysetState {
	next := *s
	next.Record = r
	return &next
}

// takeovers returns the record of package takeover, which is zero without a PairRecord.
func (r *Copyset) takeovers() takeover.Record {
	if r.Pair == nil {
		return takeover.Record{}
	}
	return r.Pair.Record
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

// TwoVoters returns the voters of a pair, if both replicas vote.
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

// Current returns the members that have every acknowledged write. It is empty if that is unknown, or if the copyset is no pair.
func (r *Copyset) Current() []Peer {
	return slices.DeleteFunc(slices.Clone(r.Peers), func(p Peer) bool { return !r.takeovers().Has(p.ID) })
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
	if s.Mode == ModeOrdinary || !r.formerVoter(p) {
		return false
	}
	var replaced layout.PeerID
	if r.Op != nil && !r.Op.Last().Abort {
		replaced = r.Op.Last().OldPeer
	}
	if p.ID == replaced {
		return true
	}
	if s.failsGrowth(p) {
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

// growing reports whether a third voter may be promoted at any moment.
func (s *CopysetState) growing() bool {
	version := s.Record.takeovers().Growing
	return version != 0 && version == s.Record.ConfVersion
}

// failsGrowth reports whether a peer has failed while the copyset is growing. No takeover is possible until the membership changes,
// so it is removed immediately.
func (s *CopysetState) failsGrowth(p Peer) bool {
	return s.growing() && s.evidence().Fails(s.replica(p))
}

// Deposed reports whether a replica that claims to lead has yet to learn of a takeover.
func (r *Copyset) Deposed(rep *ReplicaReport) bool {
	return r.Pair != nil && rep.ConfVersion < r.ConfVersion && !r.votes(rep.Peer)
}

// membership returns the report from which a pair takes its members, or nil. It need not be a leader's: a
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

// advancePair updates the PairRecord of r, which has the latest membership, and reports whether it has changed.
func (s *CopysetState) advancePair(r *Copyset) bool {
	if s.Pair.Undisturbed || s.Pair.Salvaging {
		return false
	}
	before := r.Pair
	state := s.with(r).takeoverState()
	if !takeover.Applies(before != nil || state.Active, state) {
		r.Pair = nil
		return before != nil
	}

	next := PairRecord{Record: takeover.Record{Token: s.Pair.Token}}
	if before != nil {
		next = *before
	}
	if r.Founded {
		state.Record = next.Record
		next.Record = takeover.Advance(state)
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
func (r *Copyset) TakeoverOrdered() bool { return r.takeovers().Ordered }

// LacksMajority reports whether the only voter of a pair would outvote the other replica in a comparison of
// their digests, although either may be wrong.
func (r *Copyset) LacksMajority() bool { return r.Pair != nil && r.voters() == 1 }
