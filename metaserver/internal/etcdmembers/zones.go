package etcdmembers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
)

// zonesWait bounds AwaitExposure. Callers abandon an attempt after 4 s.
const zonesWait = 3 * time.Second

// Exposure says why etcd would not survive the loss of every zone. The zero value means that it would.
type Exposure struct {
	// Cause is a clause without a capital or a full stop.
	Cause  string
	Remedy action.Remedy
	// Unknown is true if a report is missing, so that etcd may survive after all.
	Unknown bool
	// Ending is true if the missing zones have learners or spares, which are about to get their votes.
	Ending bool
}

// Exposure returns why the voters are not in three zones. A voter that is down counts, and one that is to be removed does not.
// v may be nil.
func (v *View) Exposure() Exposure {
	if v == nil {
		return Exposure{Cause: "the members of etcd are not known", Remedy: action.Remedy{action.Format("See %s, and retry.", action.Status)}, Unknown: true}
	}
	var zones, places []string
	for _, m := range v.where(func(m *Member) bool { return !m.Learner && !m.Gone }) {
		if m.Zone == "" {
			cause := fmt.Sprintf("the zone of %s is not known", cmp.Or(m.MachineName, "a member"))
			return Exposure{Cause: cause, Remedy: action.Remedy{action.Format("Start that machine (%s), and retry.", action.MachineList)}, Unknown: true}
		}
		zones = append(zones, m.Zone)
		places = append(places, fmt.Sprintf("%s in zone %s", m.MachineName, m.Zone))
	}
	slices.Sort(places)
	if distinct(zones) >= Wanted {
		return Exposure{}
	}

	for _, m := range v.where(func(m *Member) bool { return m.Learner && m.stays() && m.Zone != "" }) {
		zones = append(zones, m.Zone)
	}
	for _, s := range v.Spares {
		if s.Zone != "" {
			zones = append(zones, s.Zone)
		}
	}
	remedy := action.Format("Add a machine in another zone. For a witness, which needs no disks, run %s. For a machine with disks, run %s.",
		action.WitnessToken, action.MachineToken.If(action.Otherwise))
	missing := Wanted - distinct(zones)
	if missing > 1 {
		remedy = action.Format("Add %d machines for the metadata, each in a zone of its own (%s).", missing, action.MachineToken)
	} else if missing <= 0 {
		remedy = action.Format("The cluster is adding the missing copies: wait until %s shows them.", action.Status)
	}
	return Exposure{Cause: "the metadata is only on " + strings.Join(places, " and "), Remedy: action.Remedy{remedy}, Ending: missing <= 0}
}

func distinct(zones []string) int { return len(slices.Compact(slices.Sorted(slices.Values(zones)))) }

// AwaitExposure is View.Exposure for the built-in etcd. It waits briefly for missing reports, and for the vote of a machine that has just joined.
func (c *Controller) AwaitExposure(ctx context.Context) (e Exposure) {
	ctx, cancel := context.WithTimeout(ctx, zonesWait)
	defer cancel()
	for {
		if e = c.View().Exposure(); !e.Unknown && !e.Ending || wait.Sleep(ctx, busyEvery) != nil {
			return e
		}
	}
}
