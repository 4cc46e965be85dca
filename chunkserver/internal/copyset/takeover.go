package copyset

import (
	"encoding/binary"
	"maps"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A copyset with two replicas has two further configuration changes; package takeover has the rules for ordering them. A
// takeover makes one peer the only voter, and all others learners. That peer appends it to its own log, like a salvage, but
// it loses nothing and closes nothing. A confirmation is proposed by the leader, and changes no peer.

// Pair is the part of a membership that takeovers and confirmations set between two replicas. It is zero if there never was either.
type Pair struct {
	// Active is set by both, and cleared by a third voter.
	Active bool
	// Takeover is the number of the last takeover.
	Takeover uint64
	// AloneSince is the term of that takeover's entry for as long as its peer is the only voter, and otherwise 0.
	AloneSince uint64
	// Confirmed is the token of the last confirmation of this Members.Version, or 0.
	Confirmed uint64
}

// after returns the value for the next membership, which has the given number of voters.
func (t Pair) after(voters int) Pair {
	t.Confirmed = 0
	t.Active = t.Active && voters <= 2
	if voters > 1 {
		t.AloneSince = 0
	}
	return t
}

// Takeover is the change that makes one peer the only voter, and the others learners.
type Takeover struct {
	// Number is higher than that of any earlier takeover of the copyset.
	Number      uint64
	Peer        layout.PeerID
	Chunkserver layout.ChunkserverID
}

// Confirmation is the change that stores a token, if the membership still has the version.
type Confirmation struct{ Version, Token uint64 }

// These start the contexts, in place of changeVersion.
const (
	takeoverVersion     = 3
	confirmationVersion = 4
)

// Raft returns the takeover as a raft entry carries it. The context is
//
//	version:1 (3)  number:8 peer:8 chunkserver:8
func (c *Takeover) Raft() *raftpb.ConfChangeV2 {
	return changeWith(raftpb.ConfChangeAddNode, c.Peer, takeoverVersion, c.Number, uint64(c.Peer), uint64(c.Chunkserver))
}

// Raft returns the confirmation as raft proposes it. The context is
//
//	version:1 (4)  configuration version:8 token:8
//
// Raft ignores a change of peer 0. It only distinguishes the entry from the end of a joint configuration.
func (c *Confirmation) Raft() *raftpb.ConfChangeV2 {
	return changeWith(raftpb.ConfChangeUpdateNode, 0, confirmationVersion, c.Version, c.Token)
}

// changeWith returns a change of one peer, whose context has a version and numbers.
func changeWith(t raftpb.ConfChangeType, p layout.PeerID, version byte, numbers ...uint64) *raftpb.ConfChangeV2 {
	b := []byte{version}
	for _, v := range numbers {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	return &raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{{Type: &t, NodeId: new(uint64(p))}}, Context: b}
}

// numbersOf returns the n numbers in a context of changeWith, or nil if it has another version or length.
func numbersOf(cc *raftpb.ConfChangeV2, version byte, n int) (numbers []uint64) {
	b := cc.GetContext()
	if len(b) != 1+8*n || b[0] != version {
		return nil
	}
	for b = b[1:]; len(b) > 0; b = b[8:] {
		numbers = append(numbers, binary.LittleEndian.Uint64(b))
	}
	return numbers
}

// TakeoverOf returns the takeover in a configuration change, or nil if it is another change.
func TakeoverOf(cc *raftpb.ConfChangeV2) *Takeover {
	v := numbersOf(cc, takeoverVersion, 3)
	if v == nil {
		return nil
	}
	return &Takeover{Number: v[0], Peer: layout.PeerID(v[1]), Chunkserver: layout.ChunkserverID(v[2])}
}

// ConfirmationOf returns the confirmation in a configuration change, or nil if it is another change.
func ConfirmationOf(cc *raftpb.ConfChangeV2) *Confirmation {
	v := numbersOf(cc, confirmationVersion, 2)
	if v == nil {
		return nil
	}
	return &Confirmation{Version: v[0], Token: v[1]}
}

// takenOver returns the membership after a takeover whose entry has the given term.
func (m *Members) takenOver(c *Takeover, term uint64) *Members {
	next := &Members{
		Version:      m.Version + 1,
		Conf:         &raftpb.ConfState{Voters: []uint64{uint64(c.Peer)}, Learners: layout.Numbers(m.Others(c.Peer)), AutoLeave: new(false)},
		Chunkservers: maps.Clone(m.Chunkservers),
		Pair:         Pair{Active: true, Takeover: max(c.Number, m.Pair.Takeover), AloneSince: term},
	}
	next.Chunkservers[c.Peer] = c.Chunkserver
	return next
}

// Fits reports whether the confirmation can be applied to m.
func (c *Confirmation) Fits(m *Members) bool {
	return c.Token != 0 && c.Version == m.Version && !m.Joint() && len(m.Conf.GetVoters()) <= 2
}

// confirm applies a confirmation, and reports whether it took effect.
func (s *State) confirm(c *Confirmation) bool {
	if !c.Fits(s.members) {
		return false
	}
	next := *s.members
	next.Pair.Active = true
	next.Pair.Confirmed = c.Token
	s.members = &next
	return true
}

func (e *encoder) pair(t Pair) {
	e.bool(t.Active)
	e.u(t.Takeover, t.AloneSince, t.Confirmed)
}

func (d *decoder) pair() Pair {
	t := Pair{Active: d.bool(), Takeover: d.u(), AloneSince: d.u(), Confirmed: d.u()}
	d.bad = d.bad || t == Pair{}
	return t
}
