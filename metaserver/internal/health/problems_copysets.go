package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// copysetProblems raises the alarms about copysets.
func (p *problems) copysetProblems() {
	ids := map[clusterview.Condition][]layout.CopysetID{}
	examples := map[clusterview.Condition]topology.Copyset{}
	var behind []layout.ChunkserverID
	for _, c := range p.Cluster.Copysets {
		h := p.Condition(c)
		ids[h] = append(ids[h], c.Record.ID)
		if h != clusterview.Lagging || len(ids[h]) == 1 || p.lag(c).Entries > p.lag(examples[h]).Entries {
			examples[h] = c
		}
		for _, l := range p.Cluster.Links.Behind[c.Record.ID] {
			if h == clusterview.Lagging && !slices.Contains(behind, l.Chunkserver) {
				behind = append(behind, l.Chunkserver)
			}
		}
	}
	if c, ok := examples[clusterview.Stopped]; ok {
		p.raise(alarm.NoQuorum, alarm.With{"copysets": copysets(ids[clusterview.Stopped]), "example": p.WhyStalled(c.Record.ID, c, true)})
		p.advise(p.stoppedRemedy())
	}
	if degraded := p.growthProblems(slices.Concat(ids[clusterview.Lacking], ids[clusterview.BelowCount])); len(degraded) > 0 {
		p.degradedProblem(degraded)
	}
	if c, ok := examples[clusterview.Lagging]; ok {
		l := p.lag(c)
		example := fmt.Sprintf("chunkserver %d is %d entries behind the leader on chunkserver %d", l.Chunkserver, l.Entries, c.LeaderOn)
		if l.Entries == 0 {
			example = fmt.Sprintf("chunkserver %d has lost contact with the leader on chunkserver %d", l.Chunkserver, c.LeaderOn)
		}
		p.raise(alarm.Lagging, alarm.With{"copysets": copysets(ids[clusterview.Lagging]), "copyset": c.Record.ID, "example": example})
		p.advise(action.Remedy{
			action.Words("A disk that was offline catches up automatically."),
			action.Format("Otherwise, check the network and %s.", p.disksOn(ascending(behind)...)),
		})
	}
	p.moveProblems()
	p.digestProblems()
}

// stoppedRemedy returns the remedy for stopped copysets that have enough working voters, if one is known.
func (p *cluster) stoppedRemedy() action.Remedy { return p.outdatedRemedy().Or(p.cutRemedy()) }

// outdatedRemedy returns the remedy for stopped copysets that resume when a voter has caught up, if there are any.
func (p *cluster) outdatedRemedy() action.Remedy {
	if !slices.ContainsFunc(p.copysetsIn(clusterview.Stopped), p.AwaitsCatchUp) {
		return nil
	}
	return action.Remedy{
		action.Format("Writes resume when the missing replicas are back, or when the others have caught up (%s shows the progress).", action.Tasks),
	}
}

// degradedProblem raises the alarm about copysets that serve I/O with too few replicas. Its example is the copyset to
// which the remedy applies.
func (p *problems) degradedProblem(ids []layout.CopysetID) {
	slices.Sort(ids)
	vs := p.violationsWhere(func(v placement.Violation) bool {
		_, degraded := slices.BinarySearch(ids, v.Copyset)
		s, known := p.Servers[v.Chunkserver]
		surplusDown := v.Rule == placement.RuleSurplus && (!known || !s.Up)
		missing := v.Rule == placement.RuleReplicas || surplusDown
		return degraded && missing && !s.Silent
	})
	c := p.copysets[ids[0]]
	if len(vs) > 0 {
		c = p.copysets[clusterview.MostUrgent(vs).Copyset]
	}
	example := cmp.Or(p.MissingReplicas(c), fmt.Sprintf("it has %d of %d replicas", c.Voters, p.Cluster.Placement.Pools[c.Record.Pool].Replicas))
	risk := action.Words("data is safe, but one more failure may stop I/O")
	if slices.ContainsFunc(ids, func(id layout.CopysetID) bool { return p.copysets[id].Voters == 1 }) {
		risk = action.Words("a disk failure may lose data")
	}
	if since := p.OneCopySince(p.copysetsOf(ids)...); since != 0 {
		risk = action.Format("there has been one copy since %s, and a disk failure may lose data", clockTime(since))
	}
	p.raise(alarm.Degraded, alarm.With{"copysets": copysets(ids), "risk": risk, "copyset": c.Record.ID, "example": example})
	unexplained := slices.DeleteFunc(slices.Clone(vs), func(v placement.Violation) bool { return p.awaitsReturn(p.copysets[v.Copyset], v.Chunkserver) })
	p.advise(p.remedy(unexplained).Or(p.returnRemedy(p.copysetsOf(ids))))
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
			p.raise(alarm.MoveWaits, alarm.With{"copysets": copysets(sets), "chunkserver": s.ID, "disk": diskName(s)})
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
			p.advise(p.differRemedy(c))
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
