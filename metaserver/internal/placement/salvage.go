package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// SalvageReport is the part of a replica's report that a salvage needs. metav1.CopysetReport explains the fields.
type SalvageReport struct {
	LastTerm, LastIndex uint64
	Leaderless          time.Duration
	LeaderlessLonger    bool
	Salvage             uint64
	Closed              bool
}

// SalvageOrder makes one peer the only voter of a copyset. It is stored before it is sent, and repeated until the peer
// reports its number.
type SalvageOrder struct {
	Copyset layout.CopysetID `json:"copyset"`
	// Number is higher than that of the copyset's earlier orders; see LostData.
	Number      uint64               `json:"number"`
	Peer        layout.PeerID        `json:"peer"`
	Chunkserver layout.ChunkserverID `json:"chunkserver"`
	// Term is both the raft term and the version of the new membership.
	Term uint64 `json:"term"`
	// Empty means that the peer is new, because no replica has survived.
	Empty bool `json:"empty,omitempty"`
}

// LostData reports whether the salvage with this number started without the copyset's data. Such a number is odd, so a
// closed copyset shows it even if a restore has lost the order.
// This is hidden state: see metaserver/DESIGN.md.
func LostData(number uint64) bool { return number%2 == 1 }

// SalvageRun returns the number of the salvage to which an order with this number belongs, or a higher one.
func SalvageRun(number uint64) uint64 { return number / 2 }

// salvageStep is the minimum distance between the term of a salvage and all known terms of its copyset. It is far more
// than the elections that lost peers can have held unnoticed.
const salvageStep = 1 << 24

// electionMax is the time without a leader after which an election is not expected to succeed.
const electionMax = 10 * time.Second

// Survivor is a replica with data, on a chunkserver that is up.
type Survivor struct {
	Chunkserver layout.ChunkserverID
	*ReplicaReport
}

// Loss is what is known about the chunkservers that will not come back.
type Loss struct {
	// Lost are the chunkservers that an administrator has given up.
	Lost []layout.ChunkserverID
	// Strays are the reports from chunkservers that the record of the copyset does not involve.
	Strays map[layout.CopysetID]map[layout.ChunkserverID]*ReplicaReport
	// RestoredBelow is 0 unless the metadata was restored. The record of a copyset with a lower id may be stale.
	RestoredBelow uint64
}

func (l *Loss) has(id layout.ChunkserverID) bool { return slices.Contains(l.Lost, id) }

// Restored reports whether a copyset is older than the last restore of the metadata.
func (l *Loss) Restored(id layout.CopysetID) bool { return uint64(id) < l.RestoredBelow }

// Remains describes what is left of a copyset after a loss.
type Remains struct {
	// Hopeless is true if the copyset cannot regain its quorum.
	Hopeless bool
	// Survivors are the working replicas, the one with the most recent log first. Failed are the others.
	Survivors, Failed []Survivor
	// Absent are the chunkservers that are neither lost nor working, and may have a more recent log.
	Absent []layout.ChunkserverID
	// Unsettled is true while a replica has been missing or failing too briefly to be given up, or while an election may
	// succeed.
	Unsettled bool
	// Undecided is true while the copyset has two histories, and no administrator has given up the chunkserver of one.
	Undecided bool
	// OutdatedUnixMs is the time of the takeover since which the first survivor may lack writes, or 0.
	OutdatedUnixMs int64
}

// Ready reports whether a salvage can choose: every replica that is not lost is accounted for.
func (r *Remains) Ready() bool {
	onlyFailed := len(r.Survivors) == 0 && len(r.Failed) > 0
	return r.Hopeless && !r.Unsettled && !r.Undecided && len(r.Absent) == 0 && !onlyFailed
}

// Nothing reports whether it is certain that no replica is left.
func (r *Remains) Nothing() bool { return r.Ready() && len(r.Survivors) == 0 }

// FailedAhead reports whether the first failed replica has a more recent log than the survivor that a salvage chooses.
func (r *Remains) FailedAhead() bool {
	if len(r.Failed) == 0 || len(r.Survivors) == 0 {
		return false
	}
	f := r.Failed[0]
	s := r.Survivors[0]
	return cmp.Or(cmp.Compare(f.LastTerm, s.LastTerm), cmp.Compare(f.LastIndex, s.LastIndex)) > 0
}

// reports returns the reports of all chunkservers that are up and not lost.
func (l *Loss) reports(s *CopysetState) map[layout.ChunkserverID]*ReplicaReport {
	all := map[layout.ChunkserverID]*ReplicaReport{}
	maps.Copy(all, l.Strays[s.Record.ID])
	maps.Copy(all, s.Reports)
	maps.DeleteFunc(all, func(id layout.ChunkserverID, _ *ReplicaReport) bool { return l.has(id) })
	return all
}

// Remains judges a copyset.
func (l *Loss) Remains(c *Cluster, s *CopysetState) Remains {
	var r Remains
	// stale means that a replica knows a membership that the record lacks.
	stale, electing := false, false
	for id, rep := range l.reports(s) {
		stale = stale || rep.ConfVersion > s.Record.ConfVersion && s.Record.Founded
		_, recorded := s.Reports[id]
		switch {
		case rep.Error != "":
			r.Failed = append(r.Failed, Survivor{id, rep})
			r.Unsettled = r.Unsettled || recorded && !s.failed(id)
		case rep.LastIndex > 0:
			r.Survivors = append(r.Survivors, Survivor{id, rep})
			electing = electing || rep.Leaderless < electionMax && !rep.Leader
		}
	}
	slices.SortFunc(r.Failed, compareSurvivors)
	slices.SortFunc(r.Survivors, compareSurvivors)
	for _, p := range s.Record.Peers {
		if missing, ok := s.Missing[p.Chunkserver]; ok && p.Seen && missing < missingMax && !l.has(p.Chunkserver) {
			r.Unsettled = true
		}
	}
	r.Absent = l.absent(c, s, stale || len(r.Survivors) == 0)
	l.judgePair(c, s, &r)
	if r.Hopeless || s.Quorum(c) {
		return r
	}
	r.Hopeless = s.outvoted(s.Record.Peers, l.has)
	// The old leader may have changed the membership without reporting it. Only the lack of an election shows that.
	if s.Leader == nil && !electing && len(r.Survivors) > 0 {
		r.Hopeless = r.Hopeless || stale || s.outvoted(s.Record.next(), l.has)
	}
	r.Unsettled = r.Unsettled || stale && electing
	return r
}

func compareSurvivors(a, b Survivor) int {
	return cmp.Or(cmp.Compare(b.LastTerm, a.LastTerm), cmp.Compare(b.LastIndex, a.LastIndex), cmp.Compare(a.Chunkserver, b.Chunkserver))
}

// absent returns the chunkservers that may have a replica, but cannot report it. If wide is set, former members count
// too, and after a restore so does every chunkserver of the pool.
func (l *Loss) absent(c *Cluster, s *CopysetState, wide bool) []layout.ChunkserverID {
	var ids []layout.ChunkserverID
	for _, p := range s.Record.Peers {
		ids = append(ids, p.Chunkserver)
	}
	if op := s.Record.Op; op != nil && op.NewSeen {
		ids = append(ids, op.NewChunkserver)
	}
	if wide {
		for id, srv := range c.Servers {
			former := slices.ContainsFunc(s.Record.Removed, func(p Peer) bool { return p.Chunkserver == id && p.Role == Voter })
			if former || l.Restored(s.Record.ID) && srv.Pool == s.Record.Pool {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id layout.ChunkserverID) bool {
		srv := c.Servers[id]
		return l.has(id) || srv != nil && srv.Up && srv.DiskError == ""
	})
}

// outvoted reports whether the voters among peers cannot form a majority, because their chunkservers are gone or their
// replicas have failed permanently. A working leader replaces failed replicas, so they count only without one.
func (s *CopysetState) outvoted(peers []Peer, gone func(layout.ChunkserverID) bool) bool {
	voters, left := 0, 0
	for _, p := range peers {
		if p.Role != Voter {
			continue
		}
		leaderless := s.Leader == nil || s.Leader.Error != ""
		failed := leaderless && (s.failed(p.Chunkserver) || (p.Seen && s.lost(p.Chunkserver)))
		voters++
		if gone(p.Chunkserver) || failed {
			continue
		}
		if s.canTakeOver(p) {
			return false
		}
		left++
	}
	return left <= voters/2
}

// next returns the members that the copyset has once its operation is complete.
func (r *Copyset) next() []Peer {
	op := r.Op
	if op == nil || op.NewPeer != 0 && !op.NewSeen {
		return r.Peers
	}
	peers := slices.DeleteFunc(slices.Clone(r.Peers), func(p Peer) bool { return p.ID == op.OldPeer || p.ID == op.NewPeer })
	if op.NewPeer != 0 {
		peers = append(peers, Peer{ID: op.NewPeer, Chunkserver: op.NewChunkserver, Seen: true})
	}
	return peers
}

// Abandoned reports whether a copyset has no quorum, and too many of its members are known to be gone for it to regain
// one: their chunkservers were removed or replaced, or are drained and do not work. A copyset from before a restore is
// never abandoned, because it may hold volumes that the metadata lacks.
func (l *Loss) Abandoned(c *Cluster, s *CopysetState) bool {
	return !l.Restored(s.Record.ID) && !s.Quorum(c) && s.outvoted(s.Record.Peers, func(id layout.ChunkserverID) bool {
		srv := c.Servers[id]
		if l.has(id) || srv == nil {
			return true
		}
		broken := !srv.Up || srv.DiskError != ""
		return srv.Successor != 0 || (srv.Draining && broken)
	})
}

// Salvaged reports whether a copyset works again: it has a quorum in the recorded membership, and its leader has
// executed the order, which may be nil.
func (s *CopysetState) Salvaged(c *Cluster, o *SalvageOrder) bool {
	return s.Quorum(c) && !s.Diverged() && s.Leader != nil && s.Leader.ConfVersion == s.Record.ConfVersion && (o == nil || s.Leader.Salvage >= o.Number)
}

// Superseded reports whether another peer has to be chosen: the chunkserver of the order is lost, its replica is gone,
// or the replica has failed permanently and there is another survivor.
func (l *Loss) Superseded(s *CopysetState, r *Remains, o *SalvageOrder) bool {
	replicaGone := !o.Empty && s.lost(o.Chunkserver)
	replaceable := len(r.Survivors) > 0 && s.failed(o.Chunkserver)
	return l.has(o.Chunkserver) || replicaGone || replaceable
}

// Destination returns the chunkserver for the first peer of a copyset that has no survivor, or 0 if there is none. load
// counts the earlier choices.
func (l *Loss) Destination(c *Cluster, pool string, load map[layout.ChunkserverID]int) layout.ChunkserverID {
	var best layout.ChunkserverID
	for id, srv := range c.Servers {
		if srv.Pool != pool || !srv.Up || srv.Draining || srv.DiskError != "" || l.has(id) {
			continue
		}
		if best == 0 || cmp.Or(cmp.Compare(load[id], load[best]), cmp.Compare(id, best)) < 0 {
			best = id
		}
	}
	return best
}

// Salvage returns the order that continues a copyset from one peer, and the record to store with it. The peer is new if
// its report is nil. last is the copyset's previous order, or nil, and run the number of the salvage.
//
// The record drops its operation, and involves every chunkserver that has a replica. Adopting the new membership then
// lists the other replicas as removed.
func (l *Loss) Salvage(s *CopysetState, peer layout.PeerID, on Survivor, last *SalvageOrder, run uint64) (*SalvageOrder, *Copyset) {
	o := &SalvageOrder{Copyset: s.Record.ID, Number: 2 * run, Peer: peer, Chunkserver: on.Chunkserver, Term: s.Record.ConfVersion}
	above := func(number, term uint64) { o.Number, o.Term = max(o.Number, number-number%2+2), max(o.Term, term) }
	if last != nil {
		above(last.Number, last.Term)
	}
	next := s.Record.clone()
	next.Op = nil
	if next.Pair = next.Pair.Forget(s.Pair.Token); next.Pair != nil {
		next.Pair.TwoHistories = false // the order chooses one
	}
	next.Peers = slices.DeleteFunc(next.Peers, func(p Peer) bool { return p.Chunkserver == on.Chunkserver && p.ID != peer })
	next.Removed = slices.DeleteFunc(next.Removed, func(p Peer) bool { return p.ID == peer })
	if _, member := next.Peer(peer); !member {
		next.Peers = append(next.Peers, Peer{ID: peer, Chunkserver: on.Chunkserver, Role: Learner, Seen: true})
	}
	reports := l.reports(s)
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		rep := reports[id]
		above(rep.Salvage, max(rep.Term, rep.ConfVersion))
		if _, member := next.Peer(rep.Peer); !member {
			next.remove(Peer{ID: rep.Peer, Chunkserver: id})
		}
	}
	o.Term = (o.Term/salvageStep + 2) * salvageStep
	o.Empty = on.ReplicaReport == nil
	if o.Empty || on.Closed && LostData(on.Salvage) {
		o.Number++
	}
	return o, next
}
