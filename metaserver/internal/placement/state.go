package placement

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Role determines whether a member votes in its copyset.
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

// Peer is a member of a copyset, as stored in its record.
type Peer struct {
	ID          layout.PeerID        `json:"id"`
	Chunkserver layout.ChunkserverID `json:"chunkserver"`
	Role        Role                 `json:"role,omitempty"`
	// Seen is true once the chunkserver has reported the replica. From then on the replica is never re-created as a
	// founding member: a lost replica has forgotten its vote, so its peer must not vote again.
	Seen bool `json:"seen,omitempty"`
}

// Kinds of operations.
const (
	KindReplace = "replace-peer"
	KindDrain   = "drain"
	KindRecover = "recover"
	KindBalance = "balance"
	KindZone    = "zone"
	KindPool    = "pool"
	// KindAdd and KindRemove change the number of voters.
	KindAdd    = "add-replica"
	KindRemove = "remove-replica"
)

// Operation replaces one peer with another. KindAdd has no old peer and KindRemove no new one: those fields are 0.
type Operation struct {
	// Kind is the reason: one of the Kind constants.
	Kind           string               `json:"kind"`
	OldPeer        layout.PeerID        `json:"old_peer"`
	OldChunkserver layout.ChunkserverID `json:"old_chunkserver"`
	NewPeer        layout.PeerID        `json:"new_peer"`
	NewChunkserver layout.ChunkserverID `json:"new_chunkserver"`
	// NewSeen is true once the new replica has been reported. If it disappears after that, the operation is aborted.
	NewSeen bool `json:"new_seen,omitempty"`
	// Abort is true if the operation is being aborted and its new peer removed. That is possible only while the new
	// peer is not a voter and the old one is still a member, so aborting never costs the copyset a voter.
	Abort bool `json:"abort,omitempty"`
	// Error is the reason for aborting.
	Error string `json:"error,omitempty"`
	// Next is the operation that starts when this one has been undone.
	Next *Operation `json:"next,omitempty"`
	// StartedUnixMs is for display only.
	StartedUnixMs int64 `json:"started_unix_ms"`
}

// Same reports whether the new peer is on the same chunkserver as the old one.
func (o *Operation) Same() bool { return o.OldChunkserver == o.NewChunkserver }

// GiveUp returns a copy of the operation marked as aborted. next, which may be nil, starts when the new peer has been
// removed.
func (o *Operation) GiveUp(why string, next *Operation) *Operation {
	given := *o
	given.Abort = true
	given.Error = why
	given.Next = next
	return &given
}

// Last returns the operation that is meant to complete: Next if set, otherwise o.
func (o *Operation) Last() *Operation {
	if o.Next != nil {
		return o.Next
	}
	return o
}

// Copyset is the stored record of a copyset. It is immutable: Advance returns a new one.
type Copyset struct {
	ID   layout.CopysetID `json:"id"`
	Pool string           `json:"pool"`
	// ConfVersion is the version of Peers, or 0 until a leader has reported.
	ConfVersion uint64 `json:"conf_version"`
	Peers       []Peer `json:"peers"`
	// Founded is true once a leader has reported, which means that the raft group is established.
	Founded bool `json:"founded,omitempty"`
	// FoundingVersion is the ConfVersion that the first leader reported. As long as it is current, the membership is
	// the initial one.
	FoundingVersion uint64 `json:"founding_version,omitempty"`
	// Removed lists up to removedMax former peers whose replicas are to be removed, oldest first, each with its last
	// Role.
	Removed []Peer     `json:"removed,omitempty"`
	Op      *Operation `json:"op,omitempty"`
	// Pair is set while the copyset follows the rules of package takeover.
	Pair *PairRecord `json:"two_copies,omitempty"`
}

// removedMax bounds Copyset.Removed. A chunkserver that never comes back keeps its entry until others push it out.
const removedMax = 16

// clone returns a copy that may be modified.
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

// Peer returns the member with the given id.
func (r *Copyset) Peer(id layout.PeerID) (Peer, bool) {
	for _, p := range r.Peers {
		if p.ID == id {
			return p, true
		}
	}
	return Peer{}, false
}

// Holds reports whether a chunkserver has or is about to have a replica of the copyset.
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
	// NeedsSnapshot is true if the leader's log does not continue at Match. On full disks, that can be after a few entries.
	NeedsSnapshot bool
	// LogBytes is the size of the leader's entries after Match.
	LogBytes uint64
	// Lags is true if it is a learner, and writes would wait for it if it voted.
	Lags bool
}

// ReplicaReport is the last report of one chunkserver about one copyset.
type ReplicaReport struct {
	Peer        layout.PeerID
	Leader      bool
	Term        uint64
	Applied     uint64
	Commit      uint64
	ConfVersion uint64
	// ConfKept is true if the replica has durably stored the membership of ConfVersion.
	ConfKept bool
	Members  []Member
	// UnappliedBytes is the size of the replica's entries after Applied.
	UnappliedBytes uint64
	// SnapshotPeer is the peer to which a raft snapshot is being sent, or 0.
	SnapshotPeer                layout.PeerID
	SnapshotDone, SnapshotTotal uint64
	// SnapshotQueued is true while a raft snapshot waits for a sender. SnapshotError is why the last one has failed.
	SnapshotQueued bool
	SnapshotError  string
	// RemovalChecking is true while a removal waits for a voter to read its replica, and RemovalError is why it waits
	// otherwise. It is the removal of this replica or, on a leader, that of the operation's old peer.
	RemovalChecking bool
	RemovalError    string
	// Unreadable is true if RemovalError or SnapshotError is a read error at a block that no other replica has.
	Unreadable bool
	SalvageReport
	// Takeover, Confirmed and Settled are those of takeover.Report. OtherHistory is true if a sole voter has heard another leader.
	Takeover, Confirmed   uint64
	Settled, OtherHistory bool
	// Pair is true if the membership follows a confirmation or a takeover, with no third voter since.
	Pair bool
	// Waited is how long the leader of a pair has been waiting for a voter. Idle is true if no host uses the replica.
	Waited time.Duration
	Idle   bool
	// Error is the reason why the replica is unhealthy, or empty.
	Error string
	// OutOfSpace is true if that reason is a full disk. Bytes is then the space that removing the replica would free.
	OutOfSpace bool
	Bytes      uint64
}

// Member returns the reported member with the given id.
func (r *ReplicaReport) Member(id layout.PeerID) (Member, bool) {
	for _, m := range r.Members {
		if m.ID == id {
			return m, true
		}
	}
	return Member{}, false
}

// FarBehind reports whether a leader knows that a member lacks many entries. A match of 0 alone does not prove that: a new
// leader does not know yet how much its followers have.
func (r *ReplicaReport) FarBehind(id layout.PeerID) bool {
	m, _ := r.Member(id)
	sending := r.SnapshotPeer != 0 || r.SnapshotQueued || r.SnapshotError != ""
	return m.NeedsSnapshot && sending || m.Match > 0 && m.Match+catchUpMax < r.Commit
}

// Server is a chunkserver.
type Server struct {
	ID     layout.ChunkserverID
	Pool   string
	Zone   string
	Server string
	// Address is where it listens.
	Address string
	// Up is true while heartbeats arrive.
	Up bool
	// Down is the time since the last heartbeat, or 0 while Up.
	Down time.Duration
	// Successor is the chunkserver that runs in the same place with another data directory, or 0. If it is set, this
	// chunkserver's data is lost.
	Successor layout.ChunkserverID
	Draining  bool
	// DiskError is empty while the disk is healthy.
	DiskError string
	// Slow is true if the disk is much slower than the others in its pool.
	Slow bool
	// SlowSyncs is true if the disk is slow, even if the others are too.
	SlowSyncs bool
	// Spare is true if the disk stays empty until its pool has more than one replica.
	Spare bool
	// Avoided is true if a gateway cannot reach the chunkserver.
	Avoided bool
	// Expected is true if it may be down as planned. Its replicas are then not rebuilt for that.
	Expected bool
	// Maintenance is true if it should also lead nothing, and gets replicas only for a rebuild that has no other place.
	Maintenance    bool
	Disk           Disk
	Capacity, Used uint64
	// Pending is the part of Used that is about to become free. Shared is the part of the free space that belongs to other
	// chunkservers on the same file system.
	Pending, Shared uint64
	// Owed is the free space that belongs to reserved volumes: the sum of CopysetState.Owed over the copysets with a peer here.
	Owed uint64
}

// Taken returns the space that is used, or owed to reserved volumes.
func (s *Server) Taken() uint64 { return s.Used + s.Owed }

// Reaches reports whether a percentage of the disk is taken. It is false if the capacity is unknown.
func (s *Server) Reaches(percent uint64) bool {
	return s.Capacity > 0 && s.Taken()*100/s.Capacity >= percent
}

// usable reports whether replicas that are not missing may be placed on s.
func (s *Server) usable() bool {
	return s.healthy() && !s.Reaches(JobShare) && !s.Maintenance
}

// leads reports whether leaders may move to s.
func (s *Server) leads() bool { return s.healthy() && !s.Avoided && !s.Maintenance }

func (s *Server) healthy() bool { return s.Up && !s.Draining && s.DiskError == "" && !s.Slow }

// Percentages of a disk's capacity. They apply to the space that is taken.
const (
	// JobShare limits what the cluster writes on request, such as a move, a drain or an added replica. The rest of a disk
	// is left to hosts and to missing replicas.
	JobShare = 95
	// WarnShare is where warnings begin, and new volumes prefer other disks. It forbids nothing.
	WarnShare = 85
)

// Excess returns the bytes that a disk holds beyond JobShare of its capacity, or 0 if the capacity is unknown.
func Excess(held, capacity uint64) uint64 {
	if capacity == 0 {
		return 0
	}
	return held - min(held, capacity/100*JobShare)
}

// CopysetState is one copyset with its record and the latest reports.
type CopysetState struct {
	Record *Copyset
	// Leader is the leader's report, or nil while no chunkserver that is up has the leader.
	Leader *ReplicaReport
	// LeaderOn is the leader's chunkserver.
	LeaderOn layout.ChunkserverID
	// Reports are the reports of chunkservers that are up.
	Reports map[layout.ChunkserverID]*ReplicaReport
	// Missing is how long each chunkserver that is up and had a replica has not reported the copyset.
	Missing map[layout.ChunkserverID]time.Duration
	// Failing is how long each chunkserver that is up has reported an error for its replica. Some errors are transient.
	Failing map[layout.ChunkserverID]time.Duration
	// NoProgress is how long the operation has made no progress; see Advancement.
	NoProgress time.Duration
	// CatchUps are the voters that are catching up. The slice is never modified.
	CatchUps []CatchUp
	// Bytes is the space that one replica uses, as last reported. Provisioned is the size of the chunks that volumes
	// have placed in the copyset.
	Bytes, Provisioned uint64
	// Owed is the space that reserved volumes may still take in one replica, beyond Bytes.
	Owed uint64
	// Estimated is true while no leader has reported Bytes to this metaserver.
	Estimated bool
	// Mode and Pair are set by Classify. Pair is zero for an ordinary copyset.
	Mode Mode
	Pair PairState
}

// Taken returns the space that one replica needs. Only Bytes of it are copied.
func (s *CopysetState) Taken() uint64 { return s.Bytes + s.Owed }

// Cluster is the input to decisions that involve more than one copyset.
type Cluster struct {
	Servers  map[layout.ChunkserverID]*Server
	Copysets []*CopysetState // sorted by id
	// Pools are the desired states of the pools. The copysets of a pool that is missing keep their number of replicas.
	Pools  map[string]Pool
	Limits Limits
	// Balancing has the pools in which rebalancing by bytes has started and not reached its goal yet.
	Balancing map[string]bool
}

// Pool is the desired state of a pool.
type Pool struct {
	// Replicas is the number of voters that each copyset should have.
	Replicas int
	// Explicit is true if an administrator chose Replicas. Only then are surplus replicas removed.
	Explicit bool
	// Goal is the count to which the pool grows by itself, or 0.
	Goal int
	// AcceptsOneCopy is true if an administrator allows volumes before the pool has grown.
	AcceptsOneCopy bool
}

// live reports whether a member's replica is known to be healthy.
func (s *CopysetState) live(c *Cluster, p Peer) bool {
	srv := c.Servers[p.Chunkserver]
	return srv != nil && srv.Up && s.works(p.Chunkserver, p.ID)
}

// works reports whether a chunkserver has reported the replica of peer p without an error.
func (s *CopysetState) works(cs layout.ChunkserverID, p layout.PeerID) bool {
	rep := s.Reports[cs]
	return rep != nil && rep.Peer == p && rep.Error == ""
}

// Voters returns the number of voters, and how many of them are healthy.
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

// Quorum reports whether the copyset has a leader, and a majority of its voters are healthy. Writes still wait if that
// majority needs a voter that is catching up, but the copyset then recovers by itself. So does a dormant pair.
func (s *CopysetState) Quorum(c *Cluster) bool {
	voters, live := s.Voters(c)
	return s.Leader != nil && live > voters/2 || s.Dormant()
}

// needs reports whether the copyset may still need a former peer's replica on a chunkserver. A voter that has not
// durably stored the removal may restart and ask that peer for its vote. If another voter's disk is lost by then, the
// copyset cannot elect a leader without that peer. All voters must therefore know of the removal. The exception is the
// voter being replaced while it is unhealthy, because it may never come back.
func (s *CopysetState) needs(cs layout.ChunkserverID, replaced layout.PeerID) bool {
	former := func(p Peer) bool { return p.Chunkserver == cs && p.Role == Voter && s.has(cs, p.ID) }
	return slices.ContainsFunc(s.Record.Removed, former) && !s.failed(cs) && s.unsure(replaced)
}

// HasFormer reports whether a chunkserver that is up still has the replica of a former peer.
func (s *CopysetState) HasFormer(cs layout.ChunkserverID) bool {
	return slices.ContainsFunc(s.Record.Removed, func(p Peer) bool { return p.Chunkserver == cs && s.has(cs, p.ID) })
}

// keeps reports whether a chunkserver refuses to delete a former peer's replica, which may have a block that the members
// lack.
func (s *CopysetState) keeps(cs layout.ChunkserverID) bool {
	return s.HasFormer(cs) && s.Reports[cs].RemovalError != ""
}

// occupied reports whether a former peer's replica keeps a chunkserver from taking a new one.
func (s *CopysetState) occupied(cs layout.ChunkserverID, replaced layout.PeerID) bool {
	return s.needs(cs, replaced) || s.keeps(cs)
}

// KeptReplica is a replica that is neither deleted nor overwritten, because it may have a block that the others lack.
type KeptReplica struct {
	Peer  Peer
	Cause string
	// Unreadable is true if the cause is a read error of its disk. Lagging is true if it is a voter that needs a raft
	// snapshot.
	Unreadable, Lagging bool
}

// KeptReplicas returns the replicas whose removal or raft snapshot waits for more than a check.
func (s *CopysetState) KeptReplicas() (all []KeptReplica) {
	for _, p := range s.Record.Removed {
		if rep := s.Reports[p.Chunkserver]; s.has(p.Chunkserver, p.ID) && rep.RemovalError != "" {
			all = append(all, KeptReplica{Peer: p, Cause: rep.RemovalError, Unreadable: rep.Unreadable})
		}
	}

	l := s.Leader
	if l == nil {
		return all
	}
	for _, p := range s.Record.Peers {
		m, _ := l.Member(p.ID)
		switch {
		case l.RemovalError != "" && s.Record.Op != nil && s.Record.Op.OldPeer == p.ID:
			all = append(all, KeptReplica{Peer: p, Cause: l.RemovalError, Unreadable: l.Unreadable})
		case l.Unreadable && l.SnapshotError != "" && m.NeedsSnapshot && p.Role == Voter:
			all = append(all, KeptReplica{Peer: p, Cause: l.SnapshotError, Unreadable: true, Lagging: true})
		}
	}
	return all
}

// Misses is like needs, for a chunkserver that is down: it reports whether the copyset may need a former peer's replica
// there.
func (s *CopysetState) Misses(cs layout.ChunkserverID) bool {
	former := func(p Peer) bool { return p.Chunkserver == cs && p.Role == Voter }
	return slices.ContainsFunc(s.Record.Removed, former) && s.unsure(0)
}

// unsure reports whether any voter may not have durably stored the membership. The voter being replaced is ignored
// while it is unhealthy.
func (s *CopysetState) unsure(replaced layout.PeerID) bool {
	return slices.ContainsFunc(s.Record.Peers, func(p Peer) bool {
		rep := s.Reports[p.Chunkserver]
		works := rep != nil && rep.Peer == p.ID && rep.Error == ""
		knows := works && rep.ConfKept && rep.ConfVersion >= s.Record.ConfVersion
		return p.Role == Voter && !knows && (works || p.ID != replaced)
	})
}

// Without returns the copyset without its operation and new learners, for choosing another new peer.
func (s *CopysetState) Without() *CopysetState {
	r := *s.Record
	r.Op = nil
	r.Peers = slices.DeleteFunc(slices.Clone(r.Peers), func(p Peer) bool { return p.Role == Learner && !s.awaits(p) })
	return s.with(&r)
}

// unwanted returns a learner in the leader's membership that belongs to no operation. Such a learner was added while
// its operation was being aborted.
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

// votes reports whether a peer is a voting member.
func (r *Copyset) votes(id layout.PeerID) bool {
	p, ok := r.Peer(id)
	return ok && p.Role == Voter
}

// Lacks reports whether the copyset waits for a new peer that replaces no current voter.
func (r *Copyset) Lacks() bool {
	return r.Op != nil && r.Op.NewPeer != 0 && !r.votes(r.Op.OldPeer) && !r.votes(r.Op.NewPeer)
}

// founding reports whether the membership is still the initial one. Only then may an unreported replica be created as a
// founding member.
func (r *Copyset) founding() bool { return !r.Founded || r.ConfVersion == r.FoundingVersion }

// Involved returns the chunkservers that have a replica, are getting one, or should remove one.
func (r *Copyset) Involved() []layout.ChunkserverID {
	out := make([]layout.ChunkserverID, 0, 8) // small enough for the caller's stack
	for _, p := range r.Peers {
		out = append(out, p.Chunkserver)
	}
	for _, p := range r.Removed {
		out = append(out, p.Chunkserver)
	}
	if r.Op != nil {
		out = append(out, r.Op.NewChunkserver, r.Op.OldChunkserver)
	}
	return slices.DeleteFunc(out, func(id layout.ChunkserverID) bool { return id == 0 })
}

// Moves reports whether an operation, or one that follows it, moves a replica from or to a chunkserver.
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
	// Based is true if the volume has a base.
	Based bool
	// Bytes is the space used only by versions, before replication. Versions is the highest number of versions in any
	// one copyset.
	Bytes    uint64
	Versions int
	// Shared is the part of a reserved volume's content that its versions have too. It is set only for single copysets.
	Shared uint64
}
