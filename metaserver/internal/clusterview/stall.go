package clusterview

import (
	"fmt"
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Stall describes a stalled operation and its last error, or returns "".
func Stall(c topology.Copyset) string {
	if !c.Stalled() {
		return ""
	}
	op := c.Record.Op
	text := fmt.Sprintf("no progress for %s in the step %q", Roughly(c.NoProgress), c.Step)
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

// catchUpStall describes a stalled catch-up and its last error, or returns "".
func catchUpStall(c topology.Copyset, u placement.CatchUp) string {
	if !u.Stalled() {
		return ""
	}
	text := fmt.Sprintf("the replica of copyset %d on chunkserver %d has stopped catching up", c.Record.ID, u.Chunkserver)
	if c.Leader != nil && c.Leader.SnapshotError != "" {
		return fmt.Sprintf("%s: chunkserver %d: %s", text, c.LeaderOn, c.Leader.SnapshotError)
	}
	return text + ": check its disk and network"
}

// FirstStalled returns the first copyset whose repair of one of the violations has stalled.
func (p *View) FirstStalled(vs []placement.Violation) (topology.Copyset, bool) {
	i := slices.IndexFunc(vs, func(v placement.Violation) bool { return v.Running && p.copysets[v.Copyset].Stalled() })
	if i < 0 {
		return topology.Copyset{}, false
	}
	return p.copysets[vs[i].Copyset], true
}

// Roughly formats a duration in one unit.
func Roughly(d time.Duration) string {
	switch {
	case d >= 2*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	case d >= 2*time.Minute:
		return fmt.Sprintf("%.0f min", d.Minutes())
	}
	return fmt.Sprintf("%.0f s", max(d.Seconds(), 1))
}
