package health

import (
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// waitingVolumes returns the volumes whose commands are stalled although no copyset of theirs is known to have stopped.
func (p *cluster) waitingVolumes() []*catalog.VolumeRecord {
	return p.volumesWhere(func(v *catalog.VolumeRecord) bool { return p.Wait(v.ID).Stalled() && !p.HasStoppedCopysets(v) })
}

// waitProblems raises the alarm about those volumes. Its example is the longest wait.
func (p *problems) waitProblems() {
	var names []string
	var longest clusterview.Wait
	var example *catalog.VolumeRecord
	for _, v := range p.waitingVolumes() {
		names = append(names, v.Name)
		if w := p.Wait(v.ID); w.For > longest.For {
			longest = w
			example = v
		}
	}
	if len(names) == 0 {
		return
	}
	where := "volume " + example.Name
	if _, known := p.copysets[longest.Copyset]; known {
		where = fmt.Sprintf("copyset %d of %s", longest.Copyset, where)
	}
	wait := fmt.Sprintf("one has waited at gateway %s for %s", longest.Gateway, clusterview.Roughly(longest.For))
	p.raise(alarm.CommandsWait, alarm.With{"volumes": phrase("volume", names), "wait": wait, "example": where})
	p.about("volume", names...)
	p.advise(p.waitRemedy(longest))
	if example.Clone.Filling() {
		p.advise(action.Remedy{
			action.Format("The volume is being filled, so check its source (%s).", action.VolumeFill.With(example.Name)),
			action.Format("Check that gateway %s reaches the port of each worker (%s).", longest.Gateway, action.WorkerList),
		})
	}
}

// waitRemedy returns the steps that find the cause of a wait, along the path of the command.
func (p *cluster) waitRemedy(w clusterview.Wait) action.Remedy {
	c, known := p.copysets[w.Copyset]
	if !known || c.Leader == nil {
		return nil
	}
	return action.Remedy{
		action.Format("Check %s, which has the command (%s).", p.disksOn(c.LeaderOn), action.ChunkserverShow.With(c.LeaderOn)),
		action.Format("Look for a replica that is behind (%s).", action.CopysetShow.With(w.Copyset)),
		action.Format("Read the logs of gateway %s and disk %d, and check the network between their machines, also with large packets.",
			w.Gateway, action.DiskID(c.LeaderOn)),
		action.Format("If you find nothing, see %s, Commands are not completing.", action.Manual("docs/troubleshooting.md")),
	}
}

// waitCauses finds the trouble on the paths of the stalled commands.
func (g *grouping) waitCauses(*alarmNode) alarmList {
	return explainAll(g.waitingVolumes(), func(v *catalog.VolumeRecord) alarmList {
		w := g.Wait(v.ID)
		causes := slices.Concat(g.about("gateway", w.Gateway, alarm.GatewayCutOff), g.about("volume", v.Name, alarm.FillStalled, alarm.FillStopped))
		var peers []placement.Peer
		if c, known := g.copysets[w.Copyset]; known {
			peers = c.Record.Peers
		}
		for _, m := range peers {
			causes = slices.Concat(causes, g.about("chunkserver", m.Chunkserver.String(), alarm.Unreached, alarm.Silent, alarm.DiskSlow, alarm.DiskFull))
		}
		return causes
	})
}
