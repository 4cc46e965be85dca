package clusterview

import (
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// stall describes a stalled operation and its last error, or returns "".
func stall(c topology.Copyset) string {
	if !c.Stalled() {
		return ""
	}
	op := c.Record.Op
	text := fmt.Sprintf("no progress for %s in the step %q", roughly(c.NoProgress), c.Step)
	kept := c.KeptReplicas()
	i := slices.IndexFunc(kept, func(k placement.KeptReplica) bool { return op.Moves(k.Peer.Chunkserver) })
	switch rep := c.Reports[op.NewChunkserver]; {
	case i >= 0:
		return fmt.Sprintf("%s: %s", text, kept[i].Cause)
	case rep != nil && rep.Peer == op.NewPeer && rep.Error != "":
		return fmt.Sprintf("%s: chunkserver %d: %s", text, op.NewChunkserver, rep.Error)
	case c.Leader != nil && c.Leader.SnapshotError != "":
		return fmt.Sprintf("%s: chunkserver %d: %s", text, c.LeaderOn, c.Leader.SnapshotError)
	}
	return text
}

// firstStalled returns the first copyset whose repair of one of the violations has stalled.
func (p *View) firstStalled(vs []placement.Violation) (topology.Copyset, bool) {
	i := slices.IndexFunc(vs, func(v placement.Violation) bool { return v.Running && p.copysets[v.Copyset].Stalled() })
	if i < 0 {
		return topology.Copyset{}, false
	}
	return p.copysets[vs[i].Copyset], true
}

// stallRemedy says what to do about a stalled operation.
func stallRemedy(c topology.Copyset) action.Remedy {
	op := c.Record.Op
	where := fmt.Sprintf("the log of chunkserver %d", c.LeaderOn)
	if op.NewChunkserver != 0 && op.NewChunkserver != c.LeaderOn {
		where = fmt.Sprintf("the logs of chunkservers %d and %d", c.LeaderOn, op.NewChunkserver)
	}
	return action.Remedy{action.Format("Check %s: copyset %d has made %s. It is retried, and other copysets continue (%s).", where, c.Record.ID, stall(c), action.Tasks)}
}
