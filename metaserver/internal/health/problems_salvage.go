package health

import (
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// lostQuorum describes the copysets that have too few working replicas for a quorum.
type lostQuorum struct {
	// members are the chunkservers of their peers, and missing those that are down or have a failed disk. Both ascend.
	members, missing []layout.ChunkserverID
	// fullBelow are the members whose underlying storage is full.
	fullBelow []layout.ChunkserverID
	// remedy is the one remedy for all consequences. It is empty if there are no such copysets.
	remedy action.Remedy
}

// usedCopysets returns the copysets in which a volume is placed.
func (p *cluster) usedCopysets() map[layout.CopysetID]bool {
	return catalog.UsedCopysets(slices.Concat(p.Catalog.Volumes, p.Catalog.Trash))
}

func (p *cluster) lostQuorum() (q lostQuorum) {
	v := &p.Cluster.Salvage
	var without []topology.Copyset
	for _, c := range p.Cluster.Copysets {
		if p.young || p.Condition(c) != clusterview.Stopped || c.Live > c.Voters/2 {
			continue
		}
		without = append(without, c)
		for _, m := range c.Record.Peers {
			q.members = append(q.members, m.Chunkserver)
			s := p.Servers[m.Chunkserver]
			if p.fullBelow()[m.Chunkserver] != "" {
				q.fullBelow = append(q.fullBelow, m.Chunkserver)
			}
			down := !s.Up && !s.Silent
			unavailable := down || s.DiskError != ""
			if m.Role == placement.Voter && unavailable && !slices.Contains(v.Lost, m.Chunkserver) {
				q.missing = append(q.missing, m.Chunkserver)
			}
		}
	}
	q.members, q.missing = ascending(q.members), ascending(q.missing)
	if v.Run != nil {
		q.remedy = p.salvageStuck().Or(alarm.SalvageRunning.Raise(nil).Remedy())
	}
	without = slices.DeleteFunc(without, func(c topology.Copyset) bool { return v.Run.Has(c.Record.ID) })
	if len(without) > 0 {
		q.remedy = p.withOnlyCurrent(p.regainQuorum(without, q.missing), without)
	}
	return q
}

// regainQuorum returns the remedy for copysets without a quorum that are not being salvaged. It proposes no salvage for
// those that need only free space.
func (p *cluster) regainQuorum(copysets []topology.Copyset, missing []layout.ChunkserverID) action.Remedy {
	noSpace, _ := p.failingReplicas(copysets)
	if len(noSpace) == 0 {
		return p.regainReplicas(copysets, missing)
	}
	steps := p.freeSpace(noSpace.disks())
	others := slices.DeleteFunc(slices.Clone(copysets), p.lacksOnlySpace)
	if len(others) == 0 {
		return append(steps, p.bringBack(missing)...)
	}
	return append(steps, p.regainReplicas(others, missing)...)
}

// regainReplicas returns the remedy for copysets with too many replicas that are missing or fail.
func (p *cluster) regainReplicas(copysets []topology.Copyset, missing []layout.ChunkserverID) action.Remedy {
	v, used := &p.Cluster.Salvage, p.usedCopysets()
	data, abandoned := false, true
	for _, c := range copysets {
		data = data || used[c.Record.ID] || v.Restored(c.Record.ID)
		abandoned = abandoned && v.Abandoned(p.Cluster.Placement, c.CopysetState)
	}
	hopeless := func(c topology.Copyset) bool { return v.Remains(p.Cluster.Placement, c.CopysetState).Hopeless }
	switch {
	case !data && abandoned:
		return action.Remedy{action.Words("The lost replicas hold no data, and are retired automatically.")}
	case !data && len(missing) > 0:
		return p.bringBackOr(missing, action.Format("run %s: the unavailable replicas hold no data.", removeCommands(missing)))
	case len(missing) > 0:
		return p.bringBackOrSalvage(missing, nil)
	}
	_, failing := p.failingReplicas(copysets)
	salvage := action.Format("see what a salvage can recover: %s", salvageCommand().If(action.Otherwise))
	switch lost := slices.ContainsFunc(copysets, hopeless); {
	case lost && len(failing) > 0:
		return action.Remedy{p.fixReplicas(failing), action.Format("Only if the replicas still do not work then, %s", salvage)}
	case len(failing) > 0:
		return action.Remedy{p.fixReplicas(failing)}
	case lost:
		return action.Remedy{action.Format("Too many replicas are lost. Put back any disk that still has them, or %s", salvage)}
	}
	return action.Remedy{action.Words("Fix the errors that the disks report, and check the network between their machines.")}
}

// QuorumRemedy returns what to do if a chunkserver has peers of copysets without a quorum, and nothing otherwise.
func QuorumRemedy(v *clusterview.View, id layout.ChunkserverID) action.Remedy {
	return newCluster(v).quorumRemedy(id)
}

func (p *cluster) quorumRemedy(id layout.ChunkserverID) action.Remedy {
	if q := p.lostQuorum(); slices.Contains(q.members, id) {
		return q.remedy
	}
	return nil
}

// salvageProblems raises the alarms about salvages. It also gives one remedy to all alarms that follow from a lost
// quorum, because their usual remedies need a quorum. It therefore runs after those alarms were raised.
func (p *problems) salvageProblems() {
	if q := p.lostQuorum(); !q.remedy.Empty() {
		for i, a := range p.out {
			if q.causes(a) {
				p.out[i] = a.WithRemedy(q.remedy...)
			}
		}
	}
	run := p.Cluster.Salvage.Run
	if run != nil && !p.awaitsChoice(run.Copysets) {
		if why := p.salvageStuck(); why.Empty() {
			p.raise(alarm.SalvageRunning, alarm.With{"done": run.Total - len(run.Copysets), "count": run.Total})
		} else {
			p.raise(alarm.SalvageStuck, alarm.With{"done": run.Total - len(run.Copysets), "count": run.Total})
			p.advise(why)
		}
	}
	var withheld []string
	for _, v := range p.Catalog.Volumes {
		if v.Withheld() && !v.Uses(run.Has) {
			withheld = append(withheld, v.Name)
		}
	}
	if len(withheld) > 0 {
		p.raise(alarm.VolumeSalvaged, alarm.With{"volumes": one(len(withheld), "volume ", "volumes ") + format.Few(withheld, listMax)})
		p.about("volume", withheld...)
	}
}

// causes reports whether an alarm follows from the lost quorum.
func (q *lostQuorum) causes(a alarm.Alarm) bool {
	id, _ := a.With["chunkserver"].(layout.ChunkserverID)
	switch a.Kind {
	case alarm.NoQuorum, alarm.VolumeWaits, alarm.DeletionWaits, alarm.AccessWaits, alarm.VolumeUnreconciled:
		return true
	case alarm.ChunkserverDown, alarm.ChunkserverReplaced, alarm.DiskFailed, alarm.DiskMissing, alarm.DiskUnused, alarm.DriveFailing, alarm.DriveWorn:
		return slices.Contains(q.missing, id)
	case alarm.DiskFull:
		return slices.Contains(q.fullBelow, id)
	case alarm.DrainStuck:
		return slices.Contains(q.members, id)
	}
	return false
}
