package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// These alarms and notes come from the reports of the disk agents.

// agentLate is the age of a term from which a disk agent that does not report gets a note.
const agentLate = time.Minute

// driveProblems raises the alarms about disks that their machines lack or cannot read, and about failing and worn drives.
func (p *problems) driveProblems() {
	for _, c := range p.Cluster.Chunkservers {
		if !p.young {
			p.absenceProblems(c)
		}
		if !c.BeingRemoved() {
			p.smartProblems(c)
		}
	}
}

// absenceProblems raises the alarm that says why a disk does not serve, if a disk agent knows that.
func (p *problems) absenceProblems(c topology.Chunkserver) {
	if clusterview.Retired(c) && !p.lacksVoteOf(c) || c.Successor != 0 {
		return
	}
	switch device := p.unusedDevice(c); {
	case device != nil:
		p.raise(alarm.DiskUnused, alarm.With{
			"chunkserver": c.ID, "drive": p.driveName(c), "device": device.GetDevice(), "other": device.GetMachine(),
			"cause": "it " + cmp.Or(device.GetReason(), "has not been added"),
		})
	case p.DiskMissing(c):
		p.raise(alarm.DiskMissing, alarm.With{"chunkserver": c.ID, "drive": p.driveName(c)})
	case p.unreadable(c) && !c.Up: // diskProblems has the others
		cause := sentence(p.ReportedDisk(c).GetError())
		p.raise(alarm.DiskFailed, alarm.With{"chunkserver": c.ID, "drive": p.driveName(c), "disk": diskName(c), "cause": cause, "progress": p.moving(c)})
	default:
		return
	}
	p.advise(p.absenceRemedy(c))
}

func (p *problems) smartProblems(c topology.Chunkserver) {
	drives, _ := p.DriveHealth(c)
	worst := apistate.WorstDrive(drives)
	if !apistate.NeedsReplacement(worst) {
		return
	}
	drive := describeDrive(worst.GetModel(), worst.GetSerial(), worst.GetDevice(), p.MachineOf(c.ID).GetName())
	reason := cmp.Or(sentence(worst.GetReason()), "is "+worst.GetState())
	if worst.GetState() == apistate.DriveFailing {
		p.raise(alarm.DriveFailing, alarm.With{"chunkserver": c.ID, "drive": drive, "reason": reason})
	} else {
		p.raise(alarm.DriveWorn, alarm.With{"chunkserver": c.ID, "drive": drive, "reason": reason})
	}
	p.advise(action.Remedy{action.Format("%s.", p.replaceDisk(c).Capital())})
}

// unreadable reports whether the machine of a disk that does not serve has the disk, but cannot mount or read it.
func (p *cluster) unreadable(c topology.Chunkserver) bool {
	return !clusterview.Serves(c) && p.ReportedDisk(c).GetError() != ""
}

// unusedDevice returns the device with the data of a disk that does not serve, if a machine sees one. That does not matter
// for a disk that was given up, unless a quorum needs it.
func (p *cluster) unusedDevice(c topology.Chunkserver) *metav1.OtherDevice {
	if clusterview.Serves(c) || p.DiskIntact(c) {
		return nil
	}
	device := p.DeviceWith(c.ID)
	needed := func(s topology.Copyset) bool { return !s.Quorum && (s.Record.Holds(c.ID) || s.Misses(c.ID)) }
	if device != nil && c.Removing && !c.Orphaned && !slices.ContainsFunc(p.Cluster.Copysets, needed) {
		return nil
	}
	return device
}

// absenceKnown reports whether a disk agent knows why a disk does not serve. The error of its daemon adds nothing then.
func (p *cluster) absenceKnown(c topology.Chunkserver) bool {
	return p.DiskMissing(c) || p.unreadable(c) || p.unusedDevice(c) != nil
}

// daemonLacksDisk reports whether a daemon is a chunkserver that cannot start for a reason that has an alarm of its own.
func (p *cluster) daemonLacksDisk(d *metav1.MachineDaemon) bool {
	c, ok := p.Servers[layout.ChunkserverID(d.GetChunkserver())]
	return ok && p.absenceKnown(c)
}

// driveName describes the drives of a disk as the cluster has last seen them.
func (p *cluster) driveName(c topology.Chunkserver) string {
	l := c.Location
	if l == nil {
		return c.Address
	}
	return describeDrive(l.Models(), l.Serials(), cmp.Or(l.Device, l.Dir), cmp.Or(p.MachineOf(c.ID).GetName(), l.Machine))
}

// describeDrive returns "Samsung SSD 870, serial S3Z9NB0K, /dev/sdb on m2", without the parts that are empty.
func describeDrive(model, serial, device, machine string) string {
	if serial != "" {
		serial = "serial " + serial
	}
	if machine != "" {
		device += " on " + machine
	}
	return strings.Join(slices.DeleteFunc([]string{model, serial, device}, func(part string) bool { return part == "" }), ", ")
}

// agentNotes adds a note about the machines that are up, and whose disk agent does not report.
func (p *cluster) agentNotes(out *metav1.ClusterStatusReply) {
	var silent []string
	for _, m := range p.Machines() {
		running := m.GetState() == apistate.MachineUp || m.GetState() == apistate.MachineDegraded
		expected := m.GetSupervised() && slices.Contains(m.GetRoles(), clusterview.RoleChunkserver)
		if running && expected && p.DiskReport(m) == nil && p.Cluster.Age >= agentLate {
			silent = append(silent, m.GetName())
		}
	}
	if len(silent) > 0 {
		addNotes(out, action.Format("No disk agent reports from %s, so the health of the drives is unknown there, and new ones are not noticed "+
			"(%s).", format.Few(silent, listMax), action.DiskAgentStatus))
	}
}

// diskIDs names the causes' disks as "3 of m2", by the id that the commands take.
func (g *grouping) diskIDs(causes alarmList) (names []string) {
	for _, id := range g.chunkserversOf(causes) {
		names = append(names, g.diskOfMachine(id))
	}
	return names
}

func (p *cluster) diskOfMachine(id layout.ChunkserverID) string {
	if m := p.MachineOf(id); m != nil {
		return fmt.Sprintf("%d of %s", id, m.GetName())
	}
	return fmt.Sprintf("%d at %s", id, cmp.Or(p.Servers[id].Address, "an unknown address"))
}

// ofItsDisk finds the alarms of some kinds about the disk of an effect.
func ofItsDisk(causes ...*alarm.Kind) func(*grouping, *alarmNode) alarmList {
	return func(g *grouping, a *alarmNode) alarmList {
		return explainAll(a.names("chunkserver"), func(id string) alarmList { return g.about("chunkserver", id, causes...) })
	}
}

// isDiskDaemon reports whether an alarm about a daemon is about that of a registered disk.
func isDiskDaemon(_ *grouping, a *alarmNode) bool { return len(a.names("chunkserver")) > 0 }
