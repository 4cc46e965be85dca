package health

import (
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// keptReplica is a replica that may have a block that the others of its copyset lack.
type keptReplica struct {
	placement.KeptReplica
	copyset layout.CopysetID
}

// keptReplicas returns the kept replicas of each chunkserver. It omits those that only wait for a copyset without a
// quorum, which has its own alarm.
func (p *cluster) keptReplicas() map[layout.ChunkserverID][]keptReplica {
	all := map[layout.ChunkserverID][]keptReplica{}
	for _, c := range p.Cluster.Copysets {
		for _, k := range c.KeptReplicas() {
			if k.Unreadable || c.Quorum {
				all[k.Peer.Chunkserver] = append(all[k.Peer.Chunkserver], keptReplica{k, c.Record.ID})
			}
		}
	}
	return all
}

// keptProblems raises the alarm about a chunkserver's kept replicas, and describes the first. If the chunkserver is being
// drained, they are the reason why the drain is stuck.
func (p *problems) keptProblems(c topology.Chunkserver, kept []keptReplica) {
	k := kept[0]
	cause := fmt.Sprintf("copyset %d: %s", k.copyset, k.Cause)
	if c.Draining {
		p.raise(alarm.DrainStuck, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": c.Copysets + c.FormerCopysets, "cause": cause})
	} else {
		p.raise(alarm.ReplicaKept, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": len(kept), "cause": cause})
	}
	p.advise(keptRemedy(k))
}

// checkProblems raises the alarm about a drain whose last replicas wait for the check before their deletion.
func (p *problems) checkProblems(c topology.Chunkserver) {
	checking := func(s topology.Copyset) bool { return s.HasFormer(c.ID) && s.Reports[c.ID].RemovalChecking }
	if !slices.ContainsFunc(p.Cluster.Copysets, checking) {
		return
	}

	p.raise(alarm.Draining, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": c.FormerCopysets})
	p.advise(action.Remedy{action.Words("Wait before you take the disk out. Other replicas are being read, to make sure that they have all its blocks.")})
}

func keptRemedy(k keptReplica) action.Remedy {
	if !k.Unreadable {
		return action.Remedy{action.Format("Bring back the disks with the other replicas (%s lists them).",
			action.CopysetShow.With(k.copyset))}
	}

	steps := action.Remedy{
		action.Words("If the cause is read errors, and they pass, this ends by itself."),
		action.Words("Otherwise the blocks are lost: overwrite the damaged ranges from a host and delete the damaged snapshots. " +
			"The alarm blocks-damaged names them."),
	}
	if !k.Lagging {
		return steps
	}
	return append(steps, action.Format("Until then the replica cannot catch up. If another disk can take it, rebuild it there (%s).",
		action.CopysetReplacePeer.With(k.copyset, k.Peer.ID).If(action.Otherwise)))
}
