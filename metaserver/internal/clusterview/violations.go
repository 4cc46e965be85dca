package clusterview

import (
	"fmt"
	"slices"

	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
)

// urgency orders the blockers: first those that need an administrator, then those that pass.
var urgency = []placement.Blocker{
	placement.NoZone, placement.NoSpace, placement.RecoveryOff, placement.NotExplicit,
	placement.InMaintenance, placement.Waiting, placement.Unblocked, placement.ReplicasBehind, placement.NoQuorum,
}

// MostUrgent returns the violation whose remedy comes first. vs must not be empty.
func MostUrgent(vs []placement.Violation) placement.Violation {
	return slices.MinFunc(vs, func(a, b placement.Violation) int {
		return slices.Index(urgency, a.Blocker) - slices.Index(urgency, b.Blocker)
	})
}

// Obstacle says why a violation is not being repaired.
func Obstacle(v placement.Violation) string {
	switch v.Blocker {
	case placement.NoZone:
		return "no other disk in a free zone can take the replicas"
	case placement.NoSpace:
		if v.Limit > placement.JobShare {
			return "the disks that could take the replicas have too little free space"
		}
		return fmt.Sprintf("the disks that could take the replicas would be more than %d %% full", placement.JobShare)
	case placement.NoQuorum:
		return "too few replicas of the data are available"
	case placement.InMaintenance:
		return "the disks that could take the replicas are in maintenance"
	}
	return "other replicas are down or behind"
}

// findViolations returns the scheduler's violations. An election blocks a repair only briefly, so it does not count as
// a lost quorum.
func (p *View) findViolations() []placement.Violation {
	all := placement.Violations(p.Cluster.Placement)
	for i, v := range all {
		switch {
		case v.Blocker != placement.NoQuorum || p.Condition(p.copysets[v.Copyset]) == Stopped:
		case v.Running:
			all[i].Blocker = placement.Unblocked
		default:
			all[i].Blocker = placement.ReplicasBehind
		}
	}
	return all
}

// Violations returns the rules that the copysets break. The caller must not modify them.
func (p *View) Violations() []placement.Violation { return p.violations() }
