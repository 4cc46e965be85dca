package clusterview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// health is the state of a copyset.
type health int

const (
	whole health = iota
	// lagging: all replicas are working, but one is behind.
	lagging
	// belowCount: all replicas are working, but the pool's count is higher.
	belowCount
	// lacking: the copyset serves I/O, but one of its replicas does not work.
	lacking
	// stopped: the copyset serves no I/O, and not just for the duration of an election.
	stopped
)

// electing is how long a copyset may be without a leader before it is reported.
const electing = 5 * time.Second

// health classifies a copyset. Replicas on silent chunkservers count as working, and one of them may be the leader.
func (p *View) health(c topology.Copyset) health {
	live := c.Live
	for _, m := range c.Record.Peers {
		if m.Role == placement.Voter && p.Servers[m.Chunkserver].Silent {
			live++
		}
	}
	switch {
	case c.Age <= electing && len(p.volumes) > 0: // a new copyset is still starting; only a cluster's first copysets are waited for
		return whole
	case !c.Quorum && (live <= c.Voters/2 || live == c.Live && c.Leaderless > electing):
		return stopped
	case live < c.Voters || c.Record.Lacks():
		return lacking
	case c.Voters < p.Cluster.Placement.Pools[c.Record.Pool].Replicas:
		return belowCount
	case len(p.Cluster.Links.Behind[c.Record.ID]) > 0:
		return lagging
	}
	return whole
}

// copysetProblems raises the alarms about copysets.
func (p *problems) copysetProblems() {
	ids := map[health][]layout.CopysetID{}
	examples := map[health]topology.Copyset{}
	var behind []placement.Daemon
	for _, c := range p.Cluster.Copysets {
		h := p.health(c)
		ids[h] = append(ids[h], c.Record.ID)
		if h != lagging || len(ids[h]) == 1 || p.lag(c).Entries > p.lag(examples[h]).Entries {
			examples[h] = c
		}
		for _, l := range p.Cluster.Links.Behind[c.Record.ID] {
			if d := (placement.Daemon{Chunkserver: l.Chunkserver}); h == lagging && !slices.Contains(behind, d) {
				behind = append(behind, d)
			}
		}
	}
	if c, ok := examples[stopped]; ok {
		p.raise(alarm.NoQuorum, alarm.With{"copysets": copysetList(ids[stopped]), "example": p.whyStalled(c.Record.ID, c, true)})
	}
	if degraded := p.growthProblems(slices.Concat(ids[lacking], ids[belowCount])); len(degraded) > 0 {
		p.degradedProblem(degraded)
	}
	if c, ok := examples[lagging]; ok {
		l := p.lag(c)
		example := fmt.Sprintf("chunkserver %d is %d entries behind the leader on chunkserver %d", l.Chunkserver, l.Entries, c.LeaderOn)
		if l.Entries == 0 {
			example = fmt.Sprintf("chunkserver %d has lost contact with the leader on chunkserver %d", l.Chunkserver, c.LeaderOn)
		}
		p.raise(alarm.Lagging, alarm.With{"copysets": copysetsHave(ids[lagging]), "copyset": c.Record.ID, "example": example, "chunkservers": p.named(behind)})
	}
	p.moveProblems()
	p.digestProblems()
}

// degradedProblem raises the alarm about copysets that serve I/O with too few replicas. Its example is the copyset to
// which the remedy applies.
func (p *problems) degradedProblem(ids []layout.CopysetID) {
	slices.Sort(ids)
	vs := p.violationsWhere(func(v placement.Violation) bool {
		_, degraded := slices.BinarySearch(ids, v.Copyset)
		s, known := p.Servers[v.Chunkserver]
		return degraded && !s.Silent && (v.Rule == placement.RuleReplicas || v.Rule == placement.RuleSurplus && (!known || !s.Up))
	})
	c := p.copysets[ids[0]]
	if len(vs) > 0 {
		c = p.copysets[mostUrgent(vs).Copyset]
	}
	example := cmp.Or(p.dead(c), fmt.Sprintf("it has %d of %d replicas", c.Voters, p.Cluster.Placement.Pools[c.Record.Pool].Replicas))
	risk := "data is safe, but one more failure may stop I/O"
	if slices.ContainsFunc(ids, func(id layout.CopysetID) bool { return p.copysets[id].Voters == 1 }) {
		risk = "a disk failure may lose data"
	}
	p.raise(alarm.Degraded, alarm.With{"copysets": copysetsHave(ids), "risk": risk, "copyset": c.Record.ID, "example": example})
	p.advise(p.remedy(vs))
}

// lag returns a replica of a lagging copyset that is behind.
func (p *problems) lag(c topology.Copyset) placement.Lag {
	return p.Cluster.Links.Behind[c.Record.ID][0]
}

// moveProblems raises the alarms about replacements that are waiting for a chunkserver that is down.
func (p *problems) moveProblems() {
	waiting := map[layout.ChunkserverID][]layout.CopysetID{}
	for _, c := range p.Cluster.Copysets {
		if op := c.Record.Op; op != nil && !op.Abort {
			waiting[op.NewChunkserver] = append(waiting[op.NewChunkserver], c.Record.ID)
		}
	}
	for _, s := range p.Cluster.Chunkservers {
		if sets := waiting[s.ID]; len(sets) > 0 && !s.Up {
			p.raise(alarm.MoveWaits, alarm.With{"copysets": copysetList(sets), "chunkserver": s.ID})
		}
	}
}

// digestProblems raises the alarms about copysets whose replicas differ.
func (p *problems) digestProblems() {
	for _, c := range p.Cluster.Copysets {
		switch v := c.Verdict; {
		case !v.Differ:
		case len(v.Odd) > 0:
			p.raise(alarm.ReplicaOdd, alarm.With{"copyset": c.Record.ID, "index": v.Index, "peers": members(c, v.Odd)})
		default:
			p.raise(alarm.ReplicasDiffer, alarm.With{"copyset": c.Record.ID, "index": v.Index, "peers": members(c, v.Compared)})
		}
	}
}

// members formats peers as "peer 12 on chunkserver 3, peer 14 on chunkserver 5".
func members(c topology.Copyset, ids []layout.PeerID) string {
	var all []string
	for _, id := range ids {
		m, _ := c.Record.Peer(id)
		all = append(all, fmt.Sprintf("peer %d on chunkserver %d", id, m.Chunkserver))
	}
	return strings.Join(all, ", ")
}
