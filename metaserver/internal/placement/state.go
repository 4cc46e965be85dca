package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Role tells whether a member votes in its copyset.
type Role uint8

// The roles.
const (
	Voter Role = iota
	Learner
)

func (r Role) String() string {
	if r == Learner {
		return "learner"
	}
	return "voter"
}

// Peer is a member of a copyset as its record holds it.
type Peer struct {
	ID          layout.PeerID        `json:"id"`
	Chunkserver layout.ChunkserverID `json:"chunkserver"`
	Role        Role                 `json:"role,omitempty"`
	// Seen: the chunkserver reported the replica once. From then on the replica is not founded again. One that is
	// gone has lost its vote, and its peer must not vote anew.
	Seen bool `json:"seen,omitempty"`
}

// Kinds of operations.
const (
	KindReplace = "replace-peer"
	KindDrain   = "drain"
	KindRecover = "recover"
	KindBalance = "balance"
)

// Operation replaces one peer by another.
type Operation struct {
	// Kind is the reason: one of the Kind constants.
	Kind           string               `json:"kind"`
	OldPeer        layout.PeerID        `json:"old_peer"`
	OldChunkserver layout.ChunkserverID `json:"old_chunkserver"`
	NewPeer        layout.PeerID        `json:"new_peer"`
	NewChunkserver layout.ChunkserverID `json:"new_chunkserver"`
	// NewSeen: the new replica was reported once. If it is gone after that, the operation is given up.
	NewSeen bool `json:"new_seen,omitempty"`
	// Abort: the operation is given up, and its new peer is taken back. That is possible only while the new peer has
	// no vote and the old one is a member. So a copyset never loses a voter by it.
	Abort bool `json:"abort,omitempty"`
	// Error is the reason for giving up.
	Error string `json:"error,omitempty"`
	// Next is the operation that begins when this one has been taken back.
	Next *Operation `json:"next,omitempty"`
	// StartedUnixMs is for display only.
	StartedUnixMs int64 `json:"started_unix_ms"`
}

// Same tells whether the new peer comes to the chunkserver of the old one.
func (o *Operation) Same() bool { return o.OldChunkserver == o.NewChunkserver }

// GiveUp returns the operation marked as given up. next, which may be nil, begins when the new peer has been taken
// back.
func (o *Operation) GiveUp(why string, next *Operation) *Operation {
	given := *o
	given.Abort, given.Error, given.Next = true, why, next
	return &given
}

// Last returns the operation that is to be carried out: Next, or the operation itself.
func (o *Operation) Last() *Operation {
	if o.Next != nil {
		return o.Next
	}
	return o
}

// Copyset is the stored record of a copyset. It is immutable: Advance makes a new one.
type Copyset struct {
	ID   layout.CopysetID `json:"id"`
	Pool string           `json:"pool"`
	// ConfVersion is the version of Peers, 0 until a leader reported.
	ConfVersion uint64 `json:"conf_version"`
	Peers       []Peer `json:"peers"`
	// Founded: a leader reported, so the copyset lives on its own.
	Founded bool `json:"founded,omitempty"`
	// FoundingVersion is the ConfVersion that the first leader reported: while it holds, the membership is the founding one.
	FoundingVersion uint64 `json:"founding_version,omitempty"`
	// Removed are former peers whose replicas are to be removed, at most removedMax, oldest first, with their last
	// Role.
	Removed []Peer     `json:"removed,omitempty"`
	Op      *Operation `json:"op,omitempty"`
}

// removedMax bounds Record.Removed: a chunkserver that never comes back keeps its entry until others push it out.
const removedMax = 16

// clone returns a copy that can be changed.
func (r *Copyset) clone() *Copyset {
	c := *r
	c.Peers, c.Removed = slices.Clone(r.Peers), slices.Clone(r.Removed)
	if r.Op != nil {
		op := *r.Op
		c.Op = &op
	}
	return &c
}

// On returns the member on a chunkserver.
func (r *Copyset) On(cs layout.ChunkserverID) (Peer, bool) {
	for _, p := range r.Peers {
		if p.Chunkserver == cs {
			return p, true
		}
	}
	return Peer{}, false
}

// Peer returns the member with an id.
func (r *Copyset) Peer(id layout.PeerID) (Peer, bool) {
	for _, p := range r.Peers {
		if p.ID == id {
			return p, true
		}
	}
	return Peer{}, false
}

// Holds tells whether a chunkserver has or is about to have a replica of the copyset.
func (r *Copyset) Holds(cs layout.ChunkserverID) bool {
	if _, ok := r.On(cs); ok {
		return true
	}
	return r.Op != nil && r.Op.NewChunkserver == cs
}

// Member is a member in a leader's report.
type Member struct {
	ID          layout.PeerID
	Chunkserver layout.ChunkserverID
	Role        Role
	// Match is the index up to which the member's log equals the leader's.
	Match uint64
}

// ReplicaReport is the last report of one chunkserver about one copyset.
type ReplicaReport struct {
	Peer        layout.PeerID
	Leader      bool
	LeaderPeer  layout.PeerID
	Term        uint64
	Applied     uint64
	Commit      uint64
	ConfVersion uint64
	// ConfKept: the replica knows the membership of ConfVersion after a restart too.
	ConfKept bool
	Members  []Member
	// SnapshotPeer is the peer to which an image is being sent, 0 for none.
	SnapshotPeer                layout.PeerID
	SnapshotDone, SnapshotTotal uint64
	// Error is the reason why the replica does not work, empty when it does.
	Error string
}

// Member returns the reported member with an id.
func (r *ReplicaReport) Member(id layout.PeerID) (Member, bool) {
	for _, m := range r.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// Server is a chunkserver.
type Server struct {
	ID     layout.ChunkserverID
	Pool   string
	Zone   string
	Server string
	// Address is where it listens.
	Address string
	// Up: heartbeats arrive.
	Up bool
	// Down is the time without heartbeats, 0 while Up.
	Down time.Duration
	// Successor is the chunkserver that runs in the same place with another directory, so the data of this one are
	// lost. 0: none.
	Successor layout.ChunkserverID
	Draining  bool
	// DiskError is empty while the disk works.
	DiskError string
	// Slow: the disk is much slower than the others of its pool.
	Slow bool
	// Avoided: a gateway does not reach the chunkserver.
	Avoided        bool
	Disk           Disk
	Capacity, Used uint64
}

// usable tells whether new replicas may go to s.
func (s *Server) usable() bool {
	return s.healthy() && !s.nearlyFull()
}

// leads tells whether leaders may move to s.
func (s *Server) leads() bool { return s.healthy() && !s.Avoided }

func (s *Server) healthy() bool { return s.Up && !s.Draining && s.DiskError == "" && !s.Slow }

// FullShare is the share of a disk, in percent, beyond which it takes no new replicas.
const FullShare = 85

// NearlyFullDisk is a disk that holds more than FullShare.
type NearlyFullDisk struct {
	// Over is the number of bytes above that share.
	Over uint64
	// At is the time of the measurement.
	At time.Time
}

// Excess returns the bytes that a disk holds beyond FullShare of its capacity; 0 if the capacity is not known.
func Excess(held, capacity uint64) uint64 {
	if capacity == 0 {
		return 0
	}
	return held - min(held, capacity/100*FullShare)
}

func (s *Server) nearlyFull() bool {
	return s.Capacity > 0 && s.Used >= s.Capacity/100*FullShare
}

// CopysetState is one copyset with its record and the latest reports.
type CopysetState struct {
	Record *Copyset
	// Leader is the report of the leader, nil while no chunkserver that is up leads.
	Leader *ReplicaReport
	// LeaderOn is the leader's chunkserver.
	LeaderOn layout.ChunkserverID
	// Reports are the reports of chunkservers that are up.
	Reports map[layout.ChunkserverID]*ReplicaReport
	// Missing is the time for which a chunkserver that is up has not reported the copyset, although it had a replica.
	Missing map[layout.ChunkserverID]time.Duration
	// Failing is the time for which a chunkserver that is up has reported an error of its replica. Some errors pass.
	Failing map[layout.ChunkserverID]time.Duration
}

// Cluster is the input of the decisions about more than one copyset.
type Cluster struct {
	Servers  map[layout.ChunkserverID]*Server
	Copysets []*CopysetState // by id
}

// live tells whether a member's replica works as far as is known.
func (s *CopysetState) live(c *Cluster, p Peer) bool {
	srv := c.Servers[p.Chunkserver]
	rep := s.Reports[p.Chunkserver]
	return srv != nil && srv.Up && rep != nil && rep.Peer == p.ID && rep.Error == ""
}

// Voters counts the voters and those of them whose replicas work.
func (s *CopysetState) Voters(c *Cluster) (voters, live int) {
	for _, p := range s.Record.Peers {
		if p.Role != Voter {
			continue
		}
		voters++
		if s.live(c, p) {
			live++
		}
	}
	return voters, live
}

// Quorum tells whether the copyset serves: a majority of its voters works and one of them leads.
func (s *CopysetState) Quorum(c *Cluster) bool {
	voters, live := s.Voters(c)
	return s.Leader != nil && live > voters/2
}

// needs tells whether the copyset may still need the replica of a former peer on a chunkserver. A voter that does not
// durably know the removal may restart and ask that peer for its vote. If the disk of another voter is lost by then,
// the copyset has no leader without that peer. So all voters have to know. The voter replaced is not waited for while
// it does not work: it may never come back.
func (s *CopysetState) needs(cs layout.ChunkserverID, replaced layout.PeerID) bool {
	former := func(p Peer) bool { return p.Chunkserver == cs && p.Role == Voter && s.has(cs, p.ID) }
	return slices.ContainsFunc(s.Record.Removed, former) && !s.failed(cs) && s.unsure(replaced)
}

// Misses is needs for a chunkserver that is down: it tells whether the copyset may need the replica of a former peer
// there.
func (s *CopysetState) Misses(cs layout.ChunkserverID) bool {
	former := func(p Peer) bool { return p.Chunkserver == cs && p.Role == Voter }
	return slices.ContainsFunc(s.Record.Removed, former) && s.unsure(0)
}

// unsure tells whether a voter may not durably know the membership. The voter replaced does not count while it does
// not work.
func (s *CopysetState) unsure(replaced layout.PeerID) bool {
	return slices.ContainsFunc(s.Record.Peers, func(p Peer) bool {
		rep := s.Reports[p.Chunkserver]
		works := rep != nil && rep.Peer == p.ID && rep.Error == ""
		knows := works && rep.ConfKept && rep.ConfVersion >= s.Record.ConfVersion
		return p.Role == Voter && !knows && (works || p.ID != replaced)
	})
}

// Without returns the copyset without its operation and learners, for the choice of another new peer.
func (s *CopysetState) Without() *CopysetState {
	free, r := *s, *s.Record
	r.Op, r.Peers = nil, slices.DeleteFunc(slices.Clone(r.Peers), func(p Peer) bool { return p.Role == Learner })
	free.Record = &r
	return &free
}

// unwanted returns a learner of the leader that belongs to no operation. It was added while its operation was given
// up.
func (s *CopysetState) unwanted() (Member, bool) {
	if s.Leader == nil || s.Leader.ConfVersion < s.Record.ConfVersion {
		return Member{}, false
	}
	op := s.Record.Op
	for _, m := range s.Leader.Members {
		if m.Role == Learner && (op == nil || op.Abort || op.NewPeer != m.ID) {
			return m, true
		}
	}
	return Member{}, false
}

// votes tells whether a peer is a member with a vote.
func (r *Copyset) votes(id layout.PeerID) bool {
	p, ok := r.Peer(id)
	return ok && p.Role == Voter
}

// Lacks tells whether a peer has left the copyset before its successor has a vote.
func (r *Copyset) Lacks() bool {
	return r.Op != nil && !r.votes(r.Op.OldPeer) && !r.votes(r.Op.NewPeer)
}

// founding tells whether the membership is still the one with which the copyset began. Only then may a replica
// without a report be made as a founding one.
func (r *Copyset) founding() bool { return !r.Founded || r.ConfVersion == r.FoundingVersion }

// Involved returns the chunkservers that have a replica, get one or should give one back.
func (r *Copyset) Involved() []layout.ChunkserverID {
	var out []layout.ChunkserverID
	for _, p := range r.Peers {
		out = append(out, p.Chunkserver)
	}
	for _, p := range r.Removed {
		out = append(out, p.Chunkserver)
	}
	if r.Op != nil {
		out = append(out, r.Op.NewChunkserver, r.Op.OldChunkserver)
	}
	return out
}

// Moves tells whether an operation, or one that follows it, goes from or to a chunkserver.
func (o *Operation) Moves(id layout.ChunkserverID) bool {
	for ; o != nil; o = o.Next {
		if o.NewChunkserver == id || o.OldChunkserver == id {
			return true
		}
	}
	return false
}

// VersionUsage describes the versions of a volume.
type VersionUsage struct {
	// Based: the volume has a base.
	Based bool
	// Bytes is the space that only versions have, in one copy. Versions is their number in the copyset that has most.
	Bytes    uint64
	Versions int
}
