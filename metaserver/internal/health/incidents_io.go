package health

import (
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Whether I/O continues or is stalled does not depend on alarms. For a volume in use it comes from the commands that wait
// at the gateways, and for an idle one from the voters that can append.

// delayedAfter is the wait from which the status no longer says that I/O continues.
const delayedAfter = 3 * time.Second

// continuity returns the sentence that I/O continues, or the one that says what is not known about that. It returns "" if
// some I/O waits or fails.
func (p *cluster) continuity() string {
	if p.young || p.planned.Shutdown.Stopping() || p.storageHinders() || p.gatewaysHinder() || p.machineIsFailing() {
		return ""
	}
	if names := p.unmeasuredGateways(); len(names) > 0 {
		return fmt.Sprintf("It is not known whether commands wait at %s.", phrase("gateway", names))
	}
	if len(p.copysetsIn(clusterview.Unknown)) > 0 {
		return "No command is waiting at the gateways, but the state of some data is not known."
	}
	return "I/O continues."
}

// takenPercent returns how full a disk is for thin volumes. Its capacity must be known.
func (p *cluster) takenPercent(c topology.Chunkserver) uint64 {
	return (c.Used + p.Cluster.Placement.Servers[c.ID].Owed) * 100 / c.Capacity
}

// storageHinders reports whether commands to some volume wait, or would wait or fail.
func (p *cluster) storageHinders() bool {
	affected := func(v *catalog.VolumeRecord) bool {
		withheld := v.AwaitsAcceptance() || v.Restore.Hold || v.Clone.Work.Kind == snapshots.WorkRollback
		lost := clusterview.LostBlocks(v.Clone.Lost, p.Catalog.Losses[v.ID]) != nil
		return withheld || lost || p.Wait(v.ID).For >= delayedAfter
	}
	full := func(c topology.Chunkserver) bool {
		return c.Capacity > 0 && !clusterview.DeadDisk(c) && p.takenPercent(c) >= fullUrgent
	}
	return len(p.copysetsIn(clusterview.Stopped)) > 0 || len(p.volumesWhere(affected)) > 0 || slices.ContainsFunc(p.Cluster.Chunkservers, full)
}

// gatewaysHinder reports whether some host may have no gateway that takes its commands. No gateway can measure that wait.
func (p *cluster) gatewaysHinder() bool {
	if len(p.Cluster.Links.CutOff) > 0 || slices.ContainsFunc(p.lost(), (*metav1.LostPath).GetLast) {
		return true
	}
	gateways := p.Cluster.Gateways
	if slices.ContainsFunc(gateways, func(g topology.Gateway) bool { return g.Announced() }) {
		gateways = slices.DeleteFunc(slices.Clone(gateways), func(g topology.Gateway) bool { return !g.Announced() })
	}
	serves := func(g topology.Gateway) bool { return g.Up && !g.NoLink }
	return len(p.Catalog.Mapped) > 0 && !slices.ContainsFunc(gateways, serves)
}

// machineIsFailing reports whether a machine is down, but not yet the last of its daemons, whose loss may be the one that
// stops I/O.
func (p *cluster) machineIsFailing() bool {
	for _, c := range p.Cluster.Chunkservers {
		if c.Up && p.MachineOf(c.ID).GetState() == apistate.MachineDown {
			return true
		}
	}
	for _, g := range p.Cluster.Gateways {
		if g.Up && p.MachineByID(g.Machine).GetState() == apistate.MachineDown {
			return true
		}
	}
	return false
}

// unmeasuredGateways returns the gateways that may have commands, and do not report whether they wait: those without
// heartbeats on a machine that runs but cannot reach the metaserver.
func (p *cluster) unmeasuredGateways() (names []string) {
	silent := map[string]bool{}
	for id := range p.Cluster.Links.Silent {
		if m := p.MachineOf(id); m != nil {
			silent[m.GetId()] = true
		}
	}
	for _, g := range p.Cluster.Gateways {
		if !g.Up && silent[g.Machine] {
			names = append(names, g.Name)
		}
	}
	return names
}

// stalledVolumes returns the volumes with a copyset that has stopped.
func (g *grouping) stalledVolumes() []*catalog.VolumeRecord {
	return g.volumesOutside(func(c topology.Copyset) bool { return g.Condition(c) != clusterview.Stopped })
}

// volumesOutside returns the volumes with a copyset that does not meet a condition, or is not in the metadata.
func (p *cluster) volumesOutside(good func(topology.Copyset) bool) []*catalog.VolumeRecord {
	meets := map[layout.CopysetID]bool{}
	for _, c := range p.Cluster.Copysets {
		meets[c.Record.ID] = good(c)
	}
	return p.volumesWhere(func(v *catalog.VolumeRecord) bool {
		return v.Uses(func(id layout.CopysetID) bool { return !meets[id] })
	})
}

// addStalled adds volumes whose I/O is stalled. It names only the writes, unless reads are known to wait too.
func (x *impact) addStalled(volumes []*catalog.VolumeRecord) {
	const all, writes = "I/O to %s is stalled.", "writes to %s are stalled."
	unreadable := map[layout.VolumeID]bool{}
	for _, v := range x.volumesOutside(x.MayServeReads) {
		unreadable[v.ID] = true
	}
	mayRead := func(v *catalog.VolumeRecord) bool { return !unreadable[v.ID] && !x.Wait(v.ID).Reads }
	x.describe(slices.DeleteFunc(slices.Clone(volumes), mayRead), all, all)
	x.describe(volumes, writes, writes)
}
