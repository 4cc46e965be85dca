package health

import (
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// An error does not show that a drive is broken. A file system shuts down after a controller reset, and thin storage runs
// full. So the remedies for errors begin with a remount or with free space, and a replacement or a salvage comes after that.

// remountClause says how a disk that has failed returns with its data. It is part of a sentence.
func (p *cluster) remountClause(c topology.Chunkserver) action.Text {
	text := action.Format("mount %s again and restart its daemon, or reboot its machine", p.disksOn(c.ID))
	if d, managed := p.managed(c); managed {
		reboot := action.Format("reboot %s", d.machine)
		if len(p.copysetsIn(clusterview.Stopped)) == 0 {
			reboot = action.Format("%s if it is ok to stop (%s)", reboot, action.MachineOKToStop.With(d.machine))
		}
		text = action.Format("%s, or mount disk %d again and restart the service there", reboot, action.DiskID(c.ID))
	}
	if strings.HasSuffix(c.DiskError, syscall.ENOSPC.Error()) {
		return action.Format("free space in the storage below disk %d, and then %s", action.DiskID(c.ID), text)
	}
	return text
}

// failedRemedy is the remedy for a disk that has failed, while its copysets have a quorum.
func (p *cluster) failedRemedy(c topology.Chunkserver) action.Remedy {
	drives, _ := p.DriveHealth(c)
	remountsHaveFailed := c.Up && p.unreadable(c)
	if c.Draining || remountsHaveFailed || apistate.NeedsReplacement(apistate.WorstDrive(drives)) {
		return action.Remedy{action.Format("%s.", p.replaceDisk(c).Capital())}
	}
	return action.Remedy{
		action.Format("%s.", p.restart(c.ID)),
		action.Format("If the disk still does not work, or fails again, %s.", p.replaceDisk(c).If(action.Otherwise)),
	}
}

// replicaErrors has, for each of some disks, the error of one of its replicas.
type replicaErrors map[layout.ChunkserverID]string

func (e replicaErrors) disks() []layout.ChunkserverID { return slices.Sorted(maps.Keys(e)) }

// failingReplicas returns the errors that the replicas of some copysets report on disks that otherwise work.
func (p *cluster) failingReplicas(copysets []topology.Copyset) (noSpace, others replicaErrors) {
	noSpace, others = replicaErrors{}, replicaErrors{}
	for _, c := range copysets {
		for _, m := range c.Record.Peers {
			switch rep := c.Reports[m.Chunkserver]; {
			case rep == nil || rep.Error == "" || !clusterview.Serves(p.Servers[m.Chunkserver]):
			case rep.OutOfSpace:
				noSpace[m.Chunkserver] = rep.Error
			default:
				others[m.Chunkserver] = rep.Error
			}
		}
	}
	return noSpace, others
}

// findFullBelow returns the disks that reject writes for lack of space, although their file systems have plenty.
func (p *cluster) findFullBelow() replicaErrors {
	noSpace, _ := p.failingReplicas(p.Cluster.Copysets)
	maps.DeleteFunc(noSpace, func(id layout.ChunkserverID, _ string) bool {
		c := p.Servers[id]
		return c.Used*100 >= c.Capacity*fullPercent
	})
	return noSpace
}

// freeSpace says how to get space for disks that reject writes.
func (p *cluster) freeSpace(ids []layout.ChunkserverID) (out action.Remedy) {
	var below, full []layout.ChunkserverID
	for _, id := range ids {
		if p.fullBelow()[id] != "" {
			below = append(below, id)
		} else {
			full = append(full, id)
		}
	}
	if n := len(below); n > 0 {
		out = append(out, action.Format("Add or free space in the storage below %s, such as a thin pool or a hypervisor's datastore: "+
			"the file %s free space. Writes then resume automatically.", p.disksOn(below...), one(n, "system still shows", "systems still show")))
	}
	if n := len(full); n > 0 {
		out = append(out, action.Format("%s %s no space left. Free some with the commands that %s lists.",
			capital(p.disksOn(full...)), one(n, "has", "have"), action.Space))
	}
	return out
}

// lacksOnlySpace reports whether a copyset has a majority once its disks have free space.
func (p *cluster) lacksOnlySpace(c topology.Copyset) bool {
	usable := 0
	for _, m := range c.Record.Peers {
		rep := c.Reports[m.Chunkserver]
		present := m.Role == placement.Voter && rep != nil && rep.Peer == m.ID && clusterview.Serves(p.Servers[m.Chunkserver])
		if present && (rep.Error == "" || rep.OutOfSpace) {
			usable++
		}
	}
	return usable > c.Voters/2
}

// fixReplicas names the disks with failing replicas and one of their errors, and says what to try. errors must not be empty.
func (p *cluster) fixReplicas(errors replicaErrors) action.Text {
	ids := errors.disks()
	return action.Format("Replicas on %s report an error: %s. Fix its cause, or reboot %s.", p.disksOn(ids...),
		apistate.ShortCause(errors[ids[0]]), one(len(ids), "that machine", "those machines one at a time"))
}
