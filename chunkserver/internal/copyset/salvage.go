package copyset

import (
	"errors"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A salvage is a configuration change that a peer appends to its own log after the quorum was lost. It replaces any
// membership with that one voter, and closes the copyset until an OpOpen with the salvage's number.
//
// Invariants:
//
//  1. One entry changes the membership and closes the copyset, so the new membership never serves a host before OpOpen.
//  2. A closed copyset rejects the commands of hosts before it looks at their fences, so they leave no trace.
//  3. Holds stay as they are. Only the metaserver knows whether their snapshot was completed.
//  4. Until OpOpen, only the salvage itself changes versions and bases. An operation that was waiting for the quorum would
//     take a snapshot of missing data, or detach a base whose blocks this replica has not copied.

// Salvage is the change that makes one peer the only voter.
type Salvage struct {
	// Number identifies the salvage. It is higher than that of any earlier salvage of the copyset.
	Number      uint64
	Peer        layout.PeerID
	Chunkserver layout.ChunkserverID
	// Version is the minimum Members.Version of the new membership.
	Version uint64
}

// Salvaged describes the last salvage of a copyset. It is zero if there was none.
type Salvaged struct {
	// Term is that of the salvage's entry. The peers of earlier memberships only know lower terms.
	Number, Term uint64
	// Closed is set until the OpOpen with this number.
	Closed bool
}

// salvageVersion starts the context of a salvage, in place of changeVersion.
const salvageVersion = 2

// Raft returns the salvage as a raft entry carries it. The context is
//
//	version:1 (2)  number:8 peer:8 chunkserver:8 configuration version:8
//
// The change itself only distinguishes the entry from the end of a joint configuration.
func (c *Salvage) Raft() *raftpb.ConfChangeV2 {
	return changeWith(raftpb.ConfChangeAddNode, c.Peer, salvageVersion, c.Number, uint64(c.Peer), uint64(c.Chunkserver), c.Version)
}

// SalvageOf returns the salvage in a configuration change, or nil if it is an ordinary change.
func SalvageOf(cc *raftpb.ConfChangeV2) *Salvage {
	v := numbersOf(cc, salvageVersion, 4)
	if v == nil {
		return nil
	}
	return &Salvage{Number: v[0], Peer: layout.PeerID(v[1]), Chunkserver: layout.ChunkserverID(v[2]), Version: v[3]}
}

// Empty returns the state of a copyset of which no replica has survived. index and term are as in New.
func (c *Salvage) Empty(index, term uint64) *State {
	s := New(nil, index, term)
	s.salvage(c, term)
	return s
}

// salvage applies a salvage whose entry has the given term.
func (s *State) salvage(c *Salvage, term uint64) {
	s.members = &Members{
		Version:      max(c.Version, s.members.Version+1),
		Conf:         &raftpb.ConfState{Voters: []uint64{uint64(c.Peer)}, AutoLeave: new(false)},
		Chunkservers: map[layout.PeerID]layout.ChunkserverID{c.Peer: c.Chunkserver},
		Pair:         Pair{Active: s.members.Pair.Active, Takeover: s.members.Pair.Takeover},
	}
	s.salvaged = Salvaged{Number: c.Number, Term: term, Closed: true}
	s.view = nil
}

// Salvaged returns the copyset's last salvage.
func (v *View) Salvaged() Salvaged { return v.salvaged }

// Rejects reports whether the copyset is closed for a command: one of an initiator, or one that changes versions or bases
// and is not part of the salvage. A step of the salvage has its number as the epoch.
func (s Salvaged) Rejects(c *Command) bool {
	if c.Op.IsCutOp() || c.Op.IsBaseOp() || c.Op.IsMoveOp() {
		return s.Closed && uint64(c.Fence.Epoch) != s.Number
	}
	return s.Closed && (c.Op.Mutates() || c.Op == OpRaise)
}

// validateOpen is Validate for OpOpen, which has the salvage's number in Seq.
func (c *Command) validateOpen() error {
	if c.Seq == 0 || c.Chunk.Volume != 0 || len(c.Payload) != 0 || len(c.CRCs) != 0 {
		return errors.New("open without the number of a salvage, or with a volume")
	}
	return nil
}

// open ends the salvage with the given number. A late OpOpen does not end a later salvage.
func (s *State) open(number uint64) Outcome {
	if number != s.salvaged.Number {
		return Outcome{Code: StaleCut, Cut: s.salvaged.Number}
	}
	s.salvaged.Closed = false
	s.view = nil
	return Outcome{Code: OK}
}

func (e *encoder) salvaged(s Salvaged) {
	e.u(s.Number, s.Term)
	e.bool(s.Closed)
}

func (d *decoder) salvaged() Salvaged {
	s := Salvaged{Number: d.u(), Term: d.u(), Closed: d.bool()}
	d.bad = d.bad || s.Number == 0
	return s
}
