package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// skewMax is the clock skew above which an alarm is raised. More skew makes logs hard to read and certificates
	// fail. Nothing else depends on it.
	skewMax = 500 * time.Millisecond
	// A disk that is fullPercent full gets a warning. At fullUrgent it will soon reject writes.
	fullPercent, fullUrgent = placement.WarnShare, placement.JobShare
)

// chunkserverProblems raises the alarms about chunkservers that are down, drains, and clocks.
func (p *problems) chunkserverProblems() {
	switch f := p.Cluster.Foreign; {
	case len(p.Cluster.Chunkservers) == 0 && f != (topology.ClusterID{}):
		p.raise(alarm.RecordsLost, alarm.With{"cluster": f})
	case len(p.Cluster.Chunkservers) == 0:
		p.raise(alarm.NoChunkservers, alarm.With{})
	case len(p.Cluster.Copysets) == 0:
		p.raise(alarm.NoCopysets, alarm.With{})
		p.advise(p.noCopysetsRemedy())
	}
	kept := p.keptReplicas()
	for _, c := range p.Cluster.Chunkservers {
		switch {
		case c.Up:
			p.upProblems(c, kept[c.ID])
		case clusterview.Retired(c) && p.lacksVoteOf(c):
			p.raise(alarm.ChunkserverDown, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "since": lastHeard(c.Seen)})
			p.advise(action.Remedy{action.Format("%s. It was drained, but the stalled data may still need it.", p.restart(c.ID))})
		case clusterview.Retired(c) || c.Silent || c.Orphaned: // the alarms about its copysets cover an orphan
		case c.Successor == 0:
			p.raise(alarm.ChunkserverDown, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "since": lastHeard(c.Seen)})
			p.advise(p.downRemedy(c))
		default:
			p.raise(alarm.ChunkserverReplaced, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "successor": c.Successor, "count": c.Copysets})
			p.advise(p.remedy(p.violationsOn(c.ID)))
		}
	}
}

// lacksVoteOf reports whether a copyset without a quorum may need a drained chunkserver, which can still be started.
func (p *cluster) lacksVoteOf(c topology.Chunkserver) bool {
	if c.FormerCopysets == 0 || c.Successor != 0 || c.Orphaned || c.DiskError != "" {
		return false
	}
	return slices.ContainsFunc(p.Cluster.Copysets, func(s topology.Copyset) bool { return !s.Quorum && s.Misses(c.ID) })
}

// downRemedy returns the remedy for a chunkserver that is down.
func (p *cluster) downRemedy(c topology.Chunkserver) action.Remedy {
	if c.Copysets == 0 && p.Removable(c) {
		return action.Remedy{action.Format("%s or, if it is permanently gone, remove it (%s).", p.restart(c.ID), p.ifLost(c))}
	}
	return p.remedy(p.violationsOn(c.ID)).Or(action.Remedy{action.Format("%s.", p.restart(c.ID))})
}

// retiredNotes returns a note for each chunkserver that is down on purpose.
func (p *cluster) retiredNotes() (out []action.Text) {
	for _, c := range p.Cluster.Chunkservers {
		if c.Orphaned && !clusterview.Retired(c) {
			out = append(out, action.Format("Disk %d (%s) belonged to a machine that was removed. It disappears once its %d replicas are rebuilt.",
				action.DiskID(c.ID), diskName(c), c.Copysets))
		}
		if !clusterview.Retired(c) || p.young {
			continue
		}
		next := action.Words("It can be removed once the disks that shared its data are up and have stored the change.")
		if c.BeingRemoved() {
			next = action.Words("It is removed automatically once the disks that shared its data are up and have stored the change.")
		} else if p.Removable(c) {
			next = action.Format("If it is permanently gone, remove it (%s).", p.ifLost(c))
		}
		out = append(out, action.Format("Disk %d (%s) is down and has no replicas left. %s", action.DiskID(c.ID), diskName(c), next))
	}
	return out
}

// upProblems raises the alarms about a chunkserver that is up.
func (p *problems) upProblems(c topology.Chunkserver, kept []keptReplica) {
	if c.Skew.Abs() > skewMax {
		p.raise(alarm.ChunkserverClock, alarm.With{"chunkserver": c.ID, "address": c.Address, "time": c.Skew.Round(time.Millisecond)})
	}
	if len(kept) > 0 {
		p.keptProblems(c, kept)
	} else {
		p.drainProblems(c)
	}
	if c.Strays > 0 {
		p.raise(alarm.Strays, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": c.Strays})
		p.adviseManaged(c, managedDisk.straysRemedy)
	}
}

func lastHeard(last time.Time) action.Text {
	if last.IsZero() {
		return action.Words("not seen since the metadata service last started or moved")
	}
	return action.Format("last seen %s", action.Time(last, action.Timestamp))
}

// gatewayProblems raises the alarms about gateways. If unknown is set, a gateway that was never seen may not be
// configured with this metaserver, so it is not reported as down.
func (p *problems) gatewayProblems(unknown bool) {
	var down []string
	for _, g := range p.Cluster.Gateways {
		switch {
		case !g.Up && unknown && g.Last.IsZero():
		case !g.Up:
			down = append(down, g.Name)
			p.gatewayDown(g)
		case g.Skew.Abs() > skewMax:
			p.raise(alarm.GatewayClock, alarm.With{"gateway": g.Name, "time": g.Skew.Round(time.Millisecond)})
			p.locate(p.MachineByID(g.Machine))
		}
		if g.NoLink {
			down = append(down, g.Name)
		}
		if len(g.DownPortals) > 0 {
			p.portalProblems(g)
		}
		if g.Up && g.Refusing != "" {
			p.raise(alarm.GatewayRefuses, alarm.With{"gateway": g.Name, "limit": g.Refusing})
		}
	}
	p.noGateway(down)
	p.hostProblems(down)
	p.loginProblems()
	p.nameConflicts()
}

// noGateway raises an alarm if all gateways are down, or all that are offered to hosts.
func (p *problems) noGateway(down []string) {
	announced, announcedDown := 0, 0
	for _, g := range p.Cluster.Gateways {
		if g.Announced() {
			announced++
			if slices.Contains(down, g.Name) {
				announcedDown++
			}
		}
	}
	switch {
	case len(down) == 0 || len(p.Catalog.Mapped) == 0:
	case len(down) == len(p.Cluster.Gateways):
		p.raise(alarm.NoGateway, alarm.With{})
		p.advise(p.linkRemedy(down...))
	case announced > 0 && announcedDown == announced:
		p.raise(alarm.NoAnnouncedGateway, alarm.With{})
		p.advise(p.linkRemedy(down...))
	}
}

func (p *problems) gatewayDown(g topology.Gateway) {
	p.raise(alarm.GatewayDown, alarm.With{
		"gateway": action.Name(g.Name), "portals": strings.Join(g.Addresses(), ", "), "since": lastHeard(g.Seen), "effect": p.otherPaths(g.Name),
	})
	m := p.MachineByID(g.Machine)
	p.locate(m)
	if start := p.devStart(g.Name); !start.Empty() {
		p.advise(action.Remedy{action.Format("Start the gateway again (%s).", start)})
	}
	if m.GetSupervised() {
		p.advise(action.Remedy{
			checkService(m),
			action.Format("If the machine no longer runs this gateway, remove it (%s).", action.GatewayRemove.With(g.Name).If(action.Lost)),
		})
	}
}

// nameConflicts raises one alarm for each initiator name that two hosts use, however many gateways report it.
func (p *problems) nameConflicts() {
	all := map[string][]string{}
	for _, g := range p.Cluster.Gateways {
		if g.Up {
			maps.Copy(all, g.Conflicts)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all))[:min(len(all), listMax)] {
		p.raise(alarm.NameConflict, alarm.With{"initiator": name, "addresses": strings.Join(all[name], " and ")})
	}
}

// diskProblems raises the alarms about failed, slow, damaged and full disks.
func (p *problems) diskProblems() {
	p.systemDiskProblems()
	for _, c := range p.Cluster.Chunkservers {
		switch {
		case c.DiskError != "" && c.Up:
			p.raise(alarm.DiskFailed, alarm.With{
				"chunkserver": c.ID, "drive": p.driveName(c), "disk": diskName(c), "cause": c.DiskError, "progress": p.moving(c),
			})
			p.advise(p.failedRemedy(c))
		case c.Slow != "" && c.Up:
			p.raise(alarm.DiskSlow, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "cause": c.Slow})
			p.adviseManaged(c, managedDisk.slowRemedy)
		}
		if n := p.m.Scrubs[c.ID].GetUnreadable(); n > 0 && c.Up {
			p.raise(alarm.IndexDamaged, alarm.With{"chunkserver": c.ID, "disk": diskName(c), "count": n})
			p.adviseManaged(c, managedDisk.indexRemedy)
		}
		if c.Capacity == 0 || clusterview.DeadDisk(c) {
			continue
		}
		switch used := p.takenPercent(c); {
		case p.fullBelow()[c.ID] != "":
			p.raise(alarm.DiskFull, alarm.With{"chunkserver": c.ID, "zone": c.Zone, "disk": diskName(c), "cause": apistate.DiskCause(p.fullBelow()[c.ID])})
			p.advise(p.freeSpace(p.fullBelow().disks()))
			continue
		case used >= 100:
			p.raise(alarm.DiskFull, alarm.With{"chunkserver": c.ID, "zone": c.Zone, "disk": diskName(c), "cause": ""})
		case used >= fullUrgent:
			p.raise(alarm.DiskNearlyFull, alarm.With{"chunkserver": c.ID, "zone": c.Zone, "disk": diskName(c), "percent": used})
		case used >= fullPercent:
			p.raise(alarm.DiskFilling, alarm.With{"chunkserver": c.ID, "zone": c.Zone, "disk": diskName(c), "percent": used})
		default:
			continue
		}
		p.adviseManaged(c, managedDisk.spaceRemedy)
	}
}

// moving describes the progress of rebuilding a failed disk's replicas on other disks.
func (p *cluster) moving(c topology.Chunkserver) string {
	vs := p.violationsOn(c.ID)
	switch {
	case c.Copysets == 0:
		return "All its replicas have moved to other disks"
	case len(vs) == 0 || clusterview.Proceeds(vs):
		return fmt.Sprintf("Its replicas are being rebuilt on other disks (%d left)", c.Copysets)
	case clusterview.MostUrgent(vs).Blocker == placement.Waiting:
		return "If it does not respond within a minute, its replicas are rebuilt on other disks"
	}
	return fmt.Sprintf("%d copysets are missing a replica, and %s", c.Copysets, clusterview.Obstacle(clusterview.MostUrgent(vs)))
}

// diskName says where the disk of a chunkserver is. Until it has reported that, only its address is known.
func diskName(c topology.Chunkserver) string {
	if c.Location == nil {
		return c.Address
	}
	return c.Address + ", " + c.Location.String()
}
