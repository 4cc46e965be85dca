package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// late is a daemon whose release is too old for the newest feature level.
type late struct{ why, remedy string }

// lateDaemons returns the daemons that do not support the newest feature level, metaservers first. A chunkserver that is
// down counts as long as it has replicas, because it would come back with them.
func (p *cluster) lateDaemons(m clusterview.Metaserver) []late {
	var out []late
	quorum := p.lostQuorum()
	older := func(name, address, version string, knows level.Level) {
		out = append(out, late{
			fmt.Sprintf("%s (%s) runs an older release (version %s, feature level %d).", name, address, version, knows),
			fmt.Sprintf("Install the new release for %s (%s) and restart it.", strings.ToLower(name[:1])+name[1:], address),
		})
	}
	for _, c := range m.Candidates {
		if level.Level(c.Level) < level.Newest {
			older("Metaserver "+c.Name, c.Address, c.Version, level.Level(c.Level))
		}
	}
	for _, c := range p.Cluster.Chunkservers {
		switch {
		case c.Level >= level.Newest:
		case c.Up:
			older(fmt.Sprintf("Chunkserver %d", c.ID), c.Address, c.Version, c.Level)
		case c.Copysets > 0:
			remedy := fmt.Sprintf("Start chunkserver %d (%s) with the new release. If its disk is lost, remove it (ashlar disk remove %d).",
				c.ID, c.Address, c.ID)
			if slices.Contains(quorum.missing, c.ID) {
				remedy = quorum.remedy.Plain()
			}
			out = append(out, late{fmt.Sprintf("Chunkserver %d (%s) is down and has replicas. It may have an older release.", c.ID, c.Address), remedy})
		}
	}
	for _, g := range p.Cluster.Gateways {
		if g.Up && g.Level < level.Newest {
			older("Gateway "+g.Name, strings.Join(g.Addresses(), ", "), g.Version, g.Level)
		}
	}
	return out
}

// Upgrade returns the progress of the upgrade to this metaserver's release, with the obstacles to finishing it.
func Upgrade(v *clusterview.View, m clusterview.Metaserver) *metav1.UpgradeStatusReply {
	p := newCluster(v)
	out := &metav1.UpgradeStatusReply{Level: uint32(m.Level), Newest: uint32(level.Newest), Daemons: p.Daemons(m)}
	if m.Level >= level.Newest {
		out.Next = cmp.Or(mixedBuilds(out.Daemons), "Nothing is left to do.")
		return out
	}
	if p.young {
		wait := (p.grace - p.Cluster.Age).Round(time.Second) + time.Second
		out.Obstacles = []string{"This metaserver has just become active and has not heard from all daemons yet."}
		out.Next = fmt.Sprintf("Retry in %v.", wait)
		return out
	}
	all := p.lateDaemons(m)
	for _, l := range all {
		out.Obstacles = append(out.Obstacles, l.why)
	}
	switch quorum := p.lostQuorum().remedy.Plain(); {
	case len(all) == 0:
		out.Next = cmp.Or(mixedBuilds(out.Daemons), "All daemons run the new release.") +
			" Finish the upgrade (ashlar cluster upgrade finish). After that, no daemon can be downgraded."
	case quorum != "":
		out.Next = "Some copysets have no quorum. " + quorum
	case slices.ContainsFunc(p.Cluster.Copysets, func(c topology.Copyset) bool {
		return p.Condition(c) != clusterview.Whole && p.Condition(c) != clusterview.BelowCount
	}):
		out.Next = "Wait until all copysets have all their replicas (ashlar cluster status). " + all[0].remedy
	default:
		out.Next = all[0].remedy
	}
	return out
}
