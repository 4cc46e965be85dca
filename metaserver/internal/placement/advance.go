package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// missingMax is how long a replica may be missing from its chunkserver's heartbeats before it counts as lost. It is
// long because a replica may just be slow to open, and a replacement copies an entire copyset.
const missingMax = time.Minute

// failingMax is how long a replica may report an error before it counts as failed. Transient errors, such as a full
// disk or a payload still in transit, clear sooner.
const failingMax = time.Minute

// outOfSpaceMax is how long a replica may lack space before it counts as failed. By then its chunkserver has reclaimed
// what it can.
const outOfSpaceMax = 15 * time.Second

// lost reports whether the replica on a chunkserver is permanently lost.
func (s *CopysetState) lost(cs layout.ChunkserverID) bool { return s.Missing[cs] >= missingMax }

// failed reports whether the replica on a chunkserver exists but has failed permanently.
func (s *CopysetState) failed(cs layout.ChunkserverID) bool {
	rep := s.Reports[cs]
	return s.Failing[cs] >= failingMax || s.Failing[cs] >= outOfSpaceMax && rep != nil && rep.OutOfSpace
}

// Advance applies the reports to the record, and reports whether it changed. The caller must store a changed record
// before it calls Orders again.
func Advance(s *CopysetState) (*Copyset, bool) {
	if s.Mode == ModeDiverged {
		return s.withTwoHistories()
	}

	r := s.Record.clone()
	changed := s.see(r)
	if s.Mode == ModePair {
		changed = adopt(r, s.membership()) || s.revertMembership(r) || changed
		changed = s.progress(r) || changed
		changed = s.advancePair(r) || changed
	} else {
		changed = adopt(r, s.Leader) || changed
		changed = s.progress(r) || changed
	}
	changed = s.forget(r) || changed
	changed = s.release(r) || changed
	if !changed {
		return s.Record, false
	}
	return r, true
}

// see marks the replicas that were reported.
func (s *CopysetState) see(r *Copyset) bool {
	changed := false
	for i := range r.Peers {
		p := &r.Peers[i]
		if rep := s.Reports[p.Chunkserver]; rep != nil && rep.Peer == p.ID && !p.Seen {
			p.Seen, changed = true, true
		}
	}
	if op := r.Op; op != nil && !op.NewSeen {
		if rep := s.Reports[op.NewChunkserver]; rep != nil && rep.Peer == op.NewPeer {
			op.NewSeen, changed = true, true
		}
	}
	return changed
}

// adopt takes the membership from a report, which may be nil, if it is newer. Former members are added to Removed.
func adopt(r *Copyset, l *ReplicaReport) bool {
	if l == nil || len(l.Members) == 0 || r.Founded && l.ConfVersion <= r.ConfVersion {
		return false
	}
	var peers []Peer
	for _, m := range l.Members {
		p := Peer{ID: m.ID, Chunkserver: m.Chunkserver, Role: m.Role, Seen: true}
		if old, ok := r.Peer(m.ID); ok {
			p.Seen = old.Seen
		}
		peers = append(peers, p)
	}
	slices.SortFunc(peers, func(a, b Peer) int { return int(a.ID) - int(b.ID) })
	for _, old := range r.Peers {
		if _, stays := l.Member(old.ID); !stays {
			r.remove(old)
		}
	}
	if !r.Founded {
		r.FoundingVersion = l.ConfVersion
	}
	r.Peers = peers
	r.ConfVersion = l.ConfVersion
	r.Founded = true
	return true
}

// FromLeader returns the record of a copyset whose membership only its leader knows, as after a restore of etcd. rec is
// the existing record, or nil. token is as in PairState.
func FromLeader(rec *Copyset, id layout.CopysetID, pool string, leader *ReplicaReport, token uint64) *Copyset {
	next := &Copyset{ID: id, Pool: pool, Founded: true}
	if rec != nil {
		next = rec.clone()
	}
	adopt(next, leader)
	if next.Pair == nil && leader.showsPair() {
		next.Pair = &PairRecord{}
	}
	next.Pair = next.Pair.Forget(token)
	return next
}

// Supersedes reports whether a replica is a former peer that the record lacks, as happens after a restore of etcd. It
// has to be an earlier state of the leader's own history, so that it cannot have data that the members lack. leader may
// be nil.
func (r *Copyset) Supersedes(leader, replica *ReplicaReport) bool {
	if r.knows(replica.Peer) || replica.Error != "" {
		return false
	}
	if leader == nil || leader.Closed || !r.Founded || leader.ConfVersion != r.ConfVersion {
		return false
	}
	empty := replica.Commit == 0 && replica.LastIndex == 0
	if replica.Salvage != leader.Salvage && !empty || replica.Takeover > leader.Takeover {
		return false
	}
	return replica.ConfVersion <= leader.ConfVersion && replica.Term <= leader.Term && replica.Commit <= leader.Commit
}

// knows reports whether a peer is a member, is being added, or is to be removed.
func (r *Copyset) knows(id layout.PeerID) bool {
	isIt := func(p Peer) bool { return p.ID == id }
	return slices.ContainsFunc(r.Peers, isIt) || slices.ContainsFunc(r.Removed, isIt) || r.Op != nil && r.Op.NewPeer == id
}

// WithFormer returns the record with a former peer, unless it has learned of that peer meanwhile.
func (r *Copyset) WithFormer(p Peer) *Copyset {
	next := r.clone()
	if !r.knows(p.ID) {
		next.remove(p)
	}
	return next
}

// remove records a former peer, whose replica is to be removed.
func (r *Copyset) remove(p Peer) {
	if slices.ContainsFunc(r.Removed, func(q Peer) bool { return q.ID == p.ID }) {
		return
	}
	r.Removed = append(r.Removed, Peer{ID: p.ID, Chunkserver: p.Chunkserver, Role: p.Role})
	if n := len(r.Removed) - removedMax; n > 0 {
		r.Removed = slices.Clone(r.Removed[n:])
	}
}

// progress ends an operation that has completed, or that was aborted and undone.
func (s *CopysetState) progress(r *Copyset) bool {
	op := r.Op
	if op == nil {
		return false
	}
	_, member := r.Peer(op.NewPeer)
	_, old := r.Peer(op.OldPeer)
	switch {
	case op.NewPeer == 0 && old && !op.Abort:
		return false
	case op.NewPeer == 0, r.votes(op.NewPeer) && !old:
		// The next operation was chosen for a copyset without the new peer.
		r.Op = nil
	case !op.Abort || member:
		return false
	case !old && op.OldPeer != 0 && op.Next == nil:
		// The old peer left while the operation was being aborted. Without the new peer, the copyset would permanently
		// lack a member.
		op.Abort = false
		op.Error = ""
	default:
		r.remove(Peer{ID: op.NewPeer, Chunkserver: op.NewChunkserver, Role: Learner})
		r.Op = op.Next
	}
	return true
}

// newLost reports whether the replica that an operation created is lost or has failed.
func (s *CopysetState) newLost(op *Operation) bool {
	if s.lost(op.NewChunkserver) {
		return true
	}
	return s.has(op.NewChunkserver, op.NewPeer) && s.failed(op.NewChunkserver)
}

// release records that no voter can need a former voter whose chunkserver is down, because all have stored a
// membership without it. Otherwise each later change of the membership would delay that chunkserver's removal again.
func (s *CopysetState) release(r *Copyset) bool {
	changed := false
	for i, p := range r.Removed {
		_, up := s.Missing[p.Chunkserver]
		if p.Role == Voter && !up && s.Reports[p.Chunkserver] == nil && slices.Contains(s.Record.Removed, p) && !s.unsure(0) {
			r.Removed[i].Role = Learner
			changed = true
		}
	}
	return changed
}

// forget drops removed peers whose chunkserver reports that it does not have them.
func (s *CopysetState) forget(r *Copyset) bool {
	n := len(r.Removed)
	r.Removed = slices.DeleteFunc(r.Removed, func(p Peer) bool {
		if rep := s.Reports[p.Chunkserver]; rep != nil {
			return rep.Peer != p.ID
		}
		return s.lost(p.Chunkserver)
	})
	return len(r.Removed) != n
}
