package health

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Nobody starts or stops a chunkserver by hand on a machine that "ashlar setup" has prepared. The remedies about its
// disks name the commands of "ashlar disk" instead. Without a disk agent, those have to run on the machine.

// managedDisk is the disk of a chunkserver on a supervised machine.
type managedDisk struct {
	machine string
	// dir is empty if the disk was removed from the machine.
	dir action.Name
	// add is the command that adds a disk to the same pool.
	add action.Text
	// replace replaces the disk, and is empty without a disk agent. It is part of a sentence.
	replace action.Text
}

// remove returns the command that removes the disk.
func (d managedDisk) remove() action.Text { return action.DiskRemovePath.With(d.dir).On(d.machine) }

// managed returns the disk of a chunkserver, and reports whether a supervisor manages it.
func (p *cluster) managed(c topology.Chunkserver) (managedDisk, bool) {
	m := p.MachineOf(c.ID)
	hasAgent := p.DiskReport(m) != nil
	if !m.GetSupervised() && !hasAgent || m.GetLeaving() || c.Location == nil {
		return managedDisk{}, false
	}
	d := managedDisk{machine: m.GetName(), add: action.DiskAddDevice.On(m.GetName())}
	if c.Pool != topology.DefaultPool {
		d.add = action.DiskAddDeviceToPool.With(c.Pool).On(d.machine)
	}
	if hasAgent {
		d.replace = p.replaceWithDrive(c)
	}
	supervised := slices.ContainsFunc(m.GetKnownDaemons(), func(k *metav1.MachineDaemon) bool {
		return k.GetDir() == c.Location.Dir && (k.GetChunkserver() == uint64(c.ID) || k.GetChunkserver() == 0 && !c.Removing)
	})
	if c.Successor == 0 && (supervised || p.ReportedDisk(c) != nil) {
		d.dir = action.Name(c.Location.Dir)
	}
	return d, true
}

// replaceWithDrive says how to replace a disk whose machine has a disk agent.
func (p *cluster) replaceWithDrive(c topology.Chunkserver) action.Text {
	m := p.MachineOf(c.ID)
	switch free := apistate.Replacements(p.Disk(c), p.Devices(m)); len(free) {
	case 0:
		return action.Format("plug a blank drive into %s, and replace the disk (%s)", m.GetName(), action.DiskReplace.With(c.ID))
	case 1:
		return action.Format("replace the disk with the free drive %s of %s (%s)", free[0].GetDevice(), m.GetName(),
			action.DiskReplaceWith.With(c.ID, free[0].GetSerial()))
	}
	return action.Format("replace the disk with one of the free drives of %s (%s)", m.GetName(), action.DiskReplace.With(c.ID))
}

// returnClause says how a disk comes back whose absence a disk agent explains. It is empty for other disks.
func (p *cluster) returnClause(c topology.Chunkserver) action.Text {
	machine := p.MachineOf(c.ID).GetName()
	switch device := p.unusedDevice(c); {
	case device != nil:
		return action.Format("make sure that no other machine uses disk %d, and add it on %s (%s)", action.DiskID(c.ID), device.GetMachine(),
			action.DiskAddPath.With(device.GetDevice()).On(device.GetMachine()).If(action.Checked))
	case p.DiskMissing(c):
		return action.Format("plug disk %d back into %s", action.DiskID(c.ID), machine)
	case p.unreadable(c):
		return action.Format("%s (%s on %s has the disk's error)", p.remountClause(c), action.DiskAgentLog, machine)
	}
	return action.Text{}
}

// absenceRemedy is the remedy for such a disk, while its copysets have a quorum.
func (p *cluster) absenceRemedy(c topology.Chunkserver) action.Remedy {
	back := action.Format("%s.", p.restart(c.ID))
	switch vs := p.violationsOn(c.ID); {
	case p.unusedDevice(c) != nil:
		return action.Remedy{back}
	case c.Draining && len(vs) > 0:
		return p.remedy(vs)
	case p.DiskMissing(c):
		return action.Remedy{action.Format("%s, or %s.", p.restart(c.ID), p.replaceDisk(c))}
	}
	// The disk agent has tried to mount it already.
	return action.Remedy{action.Format("Correct the error that keeps disk %d from being mounted (%s on %s has it). "+
		"If not even a reboot ends it, %s.",
		action.DiskID(c.ID), action.DiskAgentLog, p.MachineOf(c.ID).GetName(), p.replaceDisk(c).If(action.Checked))}
}

// beforeSalvage is the remedy for needed chunkservers, if a disk agent shows that one of their disks may well be intact. A
// salvage is proposed only after an administrator has given up those disks, and never for one that a machine sees.
func (p *cluster) beforeSalvage(ids []layout.ChunkserverID) action.Remedy {
	var unconfirmed []layout.ChunkserverID
	for _, id := range ids {
		c := p.Servers[id]
		if p.unusedDevice(c) != nil {
			return p.bringBack(ids)
		}
		if p.absenceKnown(c) && !c.Draining {
			unconfirmed = append(unconfirmed, id)
		}
	}
	if len(unconfirmed) == 0 {
		return nil
	}
	return append(p.bringBack(ids), action.Format("Only if %s permanently lost, run %s. The status then shows how to continue.",
		one(len(unconfirmed), "that disk is", "those disks are"), removeCommands(unconfirmed).If(action.Lost)))
}

// replaceDisk says how to replace a disk that does not work, or not for long. The steps work in either order.
func (p *cluster) replaceDisk(c topology.Chunkserver) action.Text {
	switch d, ok := p.managed(c); {
	case !ok:
		return action.Words("replace the disk and start its daemon with an empty directory")
	case !d.replace.Empty():
		return d.replace
	case d.dir == "":
		return action.Format("add a new disk on %s (%s)", d.machine, d.add)
	default:
		return action.Format("remove the disk on %s (%s) and add a new one there (%s)", d.machine, d.remove(), d.add)
	}
}

// ifLost returns the command that takes a lost chunkserver out of the cluster.
func (p *cluster) ifLost(c topology.Chunkserver) action.Text {
	if d, _ := p.managed(c); d.dir != "" && d.replace.Empty() {
		return action.Format("on %s: %s", d.machine, d.remove().If(action.Lost))
	}
	return action.DiskRemove.With(c.ID).If(action.Lost)
}

// adviseManaged replaces the remedy of the last alarm if a supervisor manages the disk.
func (p *problems) adviseManaged(c topology.Chunkserver, remedy func(managedDisk) action.Remedy) {
	if d, _ := p.managed(c); d.dir != "" {
		p.advise(remedy(d))
	}
}

// swap says how to replace a disk that still works.
func (d managedDisk) swap() action.Text {
	if !d.replace.Empty() {
		return action.Format("%s.", d.replace)
	}
	return action.Format("add a disk on %s (%s), and then remove this one (%s).", d.machine, d.add, d.remove().If(action.Checked))
}

func (d managedDisk) straysRemedy() action.Remedy {
	return action.Remedy{
		action.Words("Bring all disks online, so that the metadata can be completed."),
		action.Format("If this is then the only alarm left, %s Keep the old disk until you have checked your volumes.", d.swap().If(action.Checked)),
	}
}

func (d managedDisk) slowRemedy() action.Remedy {
	return action.Remedy{
		action.Words("Check the disk, its controller and other processes that use it."),
		action.Format("If it stays slower than the others, %s", d.swap().If(action.Checked)),
	}
}

func (d managedDisk) indexRemedy() action.Remedy { return action.Remedy{d.swap().Capital()} }

func (d managedDisk) spaceRemedy() action.Remedy {
	return action.Remedy{action.Format("Free space with the commands that %s lists, or add a disk on %s (%s).", action.Space, d.machine, d.add.If(action.Otherwise))}
}
