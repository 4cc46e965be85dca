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
	// Lagging means that all replicas are working, but one is behind.
	Lagging
	// BelowCount means that all replicas are working, but the pool's count is higher.
	BelowCount
	// Lacking means that the copyset serves I/O, but one of its replicas does not work.
	Lacking
	// Stopped means that the copyset serves no I/O, and not just for the duration of an election.
	Stopped
)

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
	switch {
	case c.Age <= Electing && len(p.volumes) > 0: // a new copyset is still starting; only a cluster's first copysets are waited for
		return Whole
	case !c.Quorum && (live <= c.Voters/2 || live == c.Live && c.Leaderless > Electing):
		return Stopped
	case live < c.Voters || c.Record.Lacks():
		return Lacking
	case c.Voters < p.Cluster.Placement.Pools[c.Record.Pool].Replicas:
		return BelowCount
	case len(p.Cluster.Links.Behind[c.Record.ID]) > 0:
		return Lagging
	}
	return Whole
}

// Stalled returns why I/O to part of a volume is stalled, or "" if it is not.
func (p *View) Stalled(v *catalog.VolumeRecord) string {
	if p.young || v.Deleting || v.Trash != nil {
		return ""
	}
	var waiting []layout.CopysetID
	for _, r := range v.Ranges {
		for _, id := range r.Copysets {
			if c, ok := p.copysets[id]; !ok || p.Condition(c) == Stopped {
				waiting = append(waiting, id)
			}
		}
	}
	slices.Sort(waiting)
	waiting = slices.Compact(waiting)
	var out []string
	for _, id := range first(waiting, listMax) {
		c, ok := p.copysets[id]
		out = append(out, p.WhyStalled(id, c, ok))
	}
	if n := len(waiting) - len(out); n > 0 {
		out = append(out, fmt.Sprintf("and %d more %s", n, one(n, "copyset", "copysets")))
	}
	return strings.Join(out, "; ")
}

// WhyStalled returns why a copyset serves no I/O. known is false if it is not in the metadata.
func (p *View) WhyStalled(id layout.CopysetID, c topology.Copyset, known bool) string {
	if !known {
		return fmt.Sprintf("copyset %d is not in the metadata", id)
	}
	if c.Live > c.Voters/2 {
		return fmt.Sprintf("copyset %d has had no leader for %v", id, c.Leaderless.Round(time.Second))
	}
	return fmt.Sprintf("copyset %d has no quorum (%s)", id, p.MissingReplicas(c))
}

// MissingReplicas describes why a copyset is missing replicas.
func (p *View) MissingReplicas(c topology.Copyset) string {
	var out []string
	for _, m := range c.Record.Peers {
		rep := c.Reports[m.Chunkserver]
		switch s, ok := p.Servers[m.Chunkserver]; {
		case slices.Contains(p.Cluster.Salvage.Lost, m.Chunkserver):
			out = append(out, fmt.Sprintf("chunkserver %d is lost", m.Chunkserver))
		case !ok:
			out = append(out, fmt.Sprintf("chunkserver %d is not in the metadata", m.Chunkserver))
		case s.Silent:
		case !s.Up:
			out = append(out, fmt.Sprintf("chunkserver %d is down", m.Chunkserver))
		case rep == nil || rep.Peer != m.ID:
			out = append(out, fmt.Sprintf("chunkserver %d does not have peer %d", m.Chunkserver, m.ID))
		case rep.Error != "":
			out = append(out, fmt.Sprintf("chunkserver %d: peer %d: %s", m.Chunkserver, m.ID, rep.Error))
		}
	}
	if c.Record.Lacks() {
		op := c.Record.Op.Last()
		out = append(out, fmt.Sprintf("peer %d on chunkserver %d does not have the data yet", op.NewPeer, op.NewChunkserver))
	}
	return strings.Join(out, ", ")
}
