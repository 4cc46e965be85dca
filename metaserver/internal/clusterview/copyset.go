package clusterview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Condition is the state of a copyset.
type Condition int

// The conditions, from the best to the worst.
const (
	Whole Condition = iota
	// Unknown means that no leader reports, but a silent chunkserver may have one.
	Unknown
	// Lagging means that all replicas are working, but one is behind.
	Lagging
	// BelowCount means that all replicas are working, but the pool's count is higher.
	BelowCount
	// Lacking means that the copyset serves I/O, but one of its replicas does not work, or one of two is not current.
	Lacking
	// Stopped means that the copyset completes no writes, and not just for the duration of an election.
	Stopped
)

// degraded reports whether a copyset serves I/O with fewer working and current replicas than it should have.
func (c Condition) degraded() bool { return c == Lagging || c == BelowCount || c == Lacking }

// Electing is how long a copyset may be without a leader before it is reported.
const Electing = 5 * time.Second

// Condition classifies a copyset. Replicas on silent chunkservers count as working, and one of them may be the leader.
func (p *View) Condition(c topology.Copyset) Condition {
	live := c.Live
	for _, m := range c.Record.Peers {
		if m.Role == placement.Voter && p.Servers[m.Chunkserver].Silent {
			live++
		}
	}
	leaderless := c.Leader == nil && c.Leaderless > Electing
	switch {
	case c.Age <= Electing && len(p.volumes) > 0: // a new copyset is still starting; only a cluster's first copysets are waited for
		return Whole
	case c.Diverged():
		return Stopped
	case p.switches(c) && !leaderless:
		return Whole
	case p.takesOver(c), c.Dormant():
		return Lacking
	case !c.Quorum && live <= c.Voters/2, leaderless && (live == c.Live || !p.mayFollowSilent(c)), p.cannotCommit(c):
		return Stopped
	case live < c.Voters || c.Record.Lacks() || len(p.Awaited(c)) > 0:
		return Lacking
	case c.Voters < p.Cluster.Placement.Pools[c.Record.Pool].Replicas:
		return BelowCount
	case len(p.Cluster.Links.Behind[c.Record.ID]) > 0:
		return Lagging
	case leaderless:
		return Unknown
	}
	return Whole
}

// findDegraded returns the degraded copysets.
func (p *View) findDegraded() map[layout.CopysetID]bool {
	out := map[layout.CopysetID]bool{}
	for _, c := range p.Cluster.Copysets {
		if p.Condition(c).degraded() {
			out[c.Record.ID] = true
		}
	}
	return out
}

// volumeDegraded reports whether a copyset of a volume is known to be degraded.
func (p *View) volumeDegraded(v *catalog.VolumeRecord) bool {
	if p.young || len(p.degraded()) == 0 {
		return false
	}
	return slices.ContainsFunc(v.Ranges, func(r layout.Range) bool {
		return slices.ContainsFunc(r.Copysets, func(id layout.CopysetID) bool { return p.degraded()[id] })
	})
}

// countVoters returns the number of voters that meet a condition. Its report is nil for a voter on a silent chunkserver,
// and voters that are down or missing never count.
func (p *View) countVoters(c topology.Copyset, meets func(placement.Peer, *placement.ReplicaReport) bool) (n int) {
	for _, m := range c.Record.Peers {
		rep := c.Reports[m.Chunkserver]
		runs := p.Servers[m.Chunkserver].Silent || rep != nil && rep.Peer == m.ID
		if m.Role == placement.Voter && runs && meets(m, rep) {
			n++
		}
	}
	return n
}

// mayFollowSilent reports whether a leader on a silent chunkserver may have a majority, as far as the other voters say.
func (p *View) mayFollowSilent(c topology.Copyset) bool {
	follows := func(_ placement.Peer, rep *placement.ReplicaReport) bool {
		return rep == nil || rep.Leaderless <= Electing
	}
	return p.countVoters(c, follows) > c.Voters/2
}

// cannotCommit reports whether a copyset has a leader, but too few of its working voters can append. Such a voter is
// behind, so the others need no check.
func (p *View) cannotCommit(c topology.Copyset) bool {
	if c.Leader == nil || c.Quorum && len(p.Cluster.Links.Behind[c.Record.ID]) == 0 {
		return false
	}
	appends := func(m placement.Peer, rep *placement.ReplicaReport) bool {
		return (rep == nil || rep.Error == "") && !p.isUnreached(c, m) && !p.isOutdated(c, m)
	}
	return p.countVoters(c, appends) <= c.Voters/2
}

// MayServeReads reports whether reads from a copyset may work. A leader serves them while a majority responds to it, even
// if those voters lack the space or the earlier entries to append.
func (p *View) MayServeReads(c topology.Copyset) bool {
	responds := func(m placement.Peer, rep *placement.ReplicaReport) bool {
		return (rep == nil || rep.Error == "" || rep.OutOfSpace) && !p.isUnreached(c, m)
	}
	return p.Condition(c) != Stopped || c.Leader != nil && p.countVoters(c, responds) > c.Voters/2
}

// isUnreached reports whether the link between a copyset's leader and a peer is broken.
func (p *View) isUnreached(c topology.Copyset, m placement.Peer) bool {
	return p.unreached[[2]layout.ChunkserverID{c.LeaderOn, m.Chunkserver}]
}

func unreachedPairs(pairs []placement.BrokenPair) map[[2]layout.ChunkserverID]bool {
	out := map[[2]layout.ChunkserverID]bool{}
	for _, pair := range pairs {
		if pair.From.Gateway == 0 {
			out[[2]layout.ChunkserverID{pair.From.Chunkserver, pair.To}] = true
			out[[2]layout.ChunkserverID{pair.To, pair.From.Chunkserver}] = true
		}
	}
	return out
}

// isOutdated reports whether a voter lacks old entries, and thus acknowledges no new one until it has caught up.
func (p *View) isOutdated(c topology.Copyset, m placement.Peer) bool {
	if c.Leader == nil {
		return false
	}
	if p.Servers[m.Chunkserver].Silent {
		return c.Leader.FarBehind(m.ID)
	}
	return p.isBehind(c, m) && !p.isUnreached(c, m)
}

// AwaitsCatchUp reports whether a copyset has a working voter that acknowledges no write until it has caught up. Its vote in
// an election can wait for its disk too.
func (p *View) AwaitsCatchUp(c topology.Copyset) bool {
	outdated := func(m placement.Peer, rep *placement.ReplicaReport) bool {
		return (rep == nil || rep.Error == "") && p.isOutdated(c, m)
	}
	return len(c.CatchUps) > 0 && c.Live > c.Voters/2 || p.countVoters(c, outdated) > 0
}

// isBehind reports whether a voter is in the copyset's NetworkState.Behind.
func (p *View) isBehind(c topology.Copyset, m placement.Peer) bool {
	return slices.ContainsFunc(p.Cluster.Links.Behind[c.Record.ID], func(l placement.Lag) bool { return l.Chunkserver == m.Chunkserver })
}

// HasStoppedCopysets reports whether a copyset of a volume has stopped, or is not in the metadata.
func (p *View) HasStoppedCopysets(v *catalog.VolumeRecord) bool {
	return !p.young && !v.Deleting && v.Trash == nil && !p.running().covers(v)
}

// findWhyStopped returns why each stopped copyset has stopped.
func (p *View) findWhyStopped() map[layout.CopysetID]string {
	out := map[layout.CopysetID]string{}
	for _, c := range p.Cluster.Copysets {
		if p.Condition(c) == Stopped {
			out[c.Record.ID] = p.WhyStalled(c.Record.ID, c, true)
		}
	}
	return out
}

// StoppedCopysets describes the copysets of a volume that have stopped, or returns "" if there are none.
func (p *View) StoppedCopysets(v *catalog.VolumeRecord) string {
	if !p.HasStoppedCopysets(v) {
		return ""
	}
	waiting := slices.Compact(slices.Sorted(p.running().lacking(v)))
	var out []string
	for _, id := range first(waiting, listMax) {
		why, known := p.whyStopped()[id]
		if !known {
			why = p.WhyStalled(id, topology.Copyset{}, false)
		}
		out = append(out, why)
	}
	if n := len(waiting) - len(out); n > 0 {
		out = append(out, fmt.Sprintf("and %d more %s", n, one(n, "copyset", "copysets")))
	}
	return strings.Join(out, "; ")
}

// WhyStalled returns why a copyset has stopped. known is false if it is not in the metadata.
func (p *View) WhyStalled(id layout.CopysetID, c topology.Copyset, known bool) string {
	if !known {
		return fmt.Sprintf("copyset %d is not in the metadata", id)
	}
	if c.Diverged() {
		return fmt.Sprintf("copyset %d has two histories", id)
	}
	if m, ok := p.OnlyCurrent(c); ok {
		return fmt.Sprintf("copyset %d waits for its only current replica, on chunkserver %d (%s)", id, m.Chunkserver, p.MissingReplicas(c))
	}
	if c.Leader == nil && c.Live > c.Voters/2 {
		return fmt.Sprintf("copyset %d has had no leader for %v", id, c.Leaderless.Round(time.Second))
	}
	return fmt.Sprintf("copyset %d has no quorum (%s)", id, p.MissingReplicas(c))
}

// MissingReplicas describes why a copyset is missing replicas.
func (p *View) MissingReplicas(c topology.Copyset) string {
	var out []string
	awaited := p.Awaited(c)
	for _, m := range c.Record.Peers {
		rep := c.Reports[m.Chunkserver]
		switch s, ok := p.Servers[m.Chunkserver]; {
		case slices.Contains(p.Cluster.Salvage.Lost, m.Chunkserver):
			out = append(out, fmt.Sprintf("chunkserver %d is lost", m.Chunkserver))
		case !ok:
			out = append(out, fmt.Sprintf("chunkserver %d is not in the metadata", m.Chunkserver))
		case p.isOutdated(c, m) && (rep == nil || rep.Error == ""):
			out = append(out, fmt.Sprintf("chunkserver %d is catching up", m.Chunkserver))
		case p.isUnreached(c, m):
			out = append(out, fmt.Sprintf("chunkserver %d has lost contact with the leader", m.Chunkserver))
		case s.Silent:
		case !s.Up:
			out = append(out, fmt.Sprintf("chunkserver %d is down", m.Chunkserver))
		case rep == nil || rep.Peer != m.ID:
			out = append(out, fmt.Sprintf("chunkserver %d does not have peer %d", m.Chunkserver, m.ID))
		case rep.Error != "":
			out = append(out, fmt.Sprintf("chunkserver %d: peer %d: %s", m.Chunkserver, m.ID, rep.Error))
		case slices.Contains(awaited, m):
			out = append(out, fmt.Sprintf("chunkserver %d is not current", m.Chunkserver))
		}
	}
	if c.Record.Lacks() {
		op := c.Record.Op.Last()
		out = append(out, fmt.Sprintf("peer %d on chunkserver %d does not have the data yet", op.NewPeer, op.NewChunkserver))
	}
	return strings.Join(out, ", ")
}
