package health

import (
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Nobody starts or stops a chunkserver by hand on a machine that "ashlar setup" has prepared. The remedies about its
// disks name the commands of "ashlar machine disk" instead.

// managedDisk is the disk of a chunkserver on a supervised machine.
type managedDisk struct {
	machine string
	// dir is empty if the disk was removed from the machine.
	dir action.Name
	// add is the command that adds a disk to the same pool.
	add action.Text
}

// remove returns the command that removes the disk.
func (d managedDisk) remove() action.Text { return action.DiskRemove.With(d.dir).On(d.machine) }

// managed returns the disk of a chunkserver, and reports whether a supervisor manages it.
func (p *cluster) managed(c topology.Chunkserver) (managedDisk, bool) {
	m := p.MachineOf(c.ID)
	if !m.GetSupervised() || m.GetLeaving() || c.Location == nil {
		return managedDisk{}, false
	}
	d := managedDisk{machine: m.GetName(), add: action.DiskAddDevice.On(m.GetName())}
	if c.Pool != topology.DefaultPool {
		d.add = action.DiskAddDeviceToPool.With(c.Pool).On(d.machine)
	}
	if c.Successor == 0 && slices.ContainsFunc(m.GetKnownDaemons(), func(k *metav1.MachineDaemon) bool {
		return k.GetDir() == c.Location.Dir && (k.GetChunkserver() == uint64(c.ID) || k.GetChunkserver() == 0 && !c.Removing)
	}) {
		d.dir = action.Name(c.Location.Dir)
	}
	return d, true
}

// replaceDisk says how to replace a disk that does not work. The steps work in either order.
func (p *cluster) replaceDisk(c topology.Chunkserver) action.Text {
	switch d, ok := p.managed(c); {
	case !ok:
		return action.Words("replace the disk and start its daemon with an empty directory")
	case d.dir == "":
		return action.Format("add a new disk on %s (%s)", d.machine, d.add)
	default:
		return action.Format("remove the disk on %s (%s) and add a new one there (%s)", d.machine, d.remove(), d.add)
	}
}

// ifLost returns the command that takes a lost chunkserver out of the cluster. byHand is action.Drain or
// action.ChunkserverRemove, whichever is next for a chunkserver that was started by hand.
func (p *cluster) ifLost(c topology.Chunkserver, byHand action.Text) action.Text {
	if d, _ := p.managed(c); d.dir != "" {
		return action.Format("on %s: %s", d.machine, d.remove().If(action.Lost))
	}
	return byHand.With(c.ID).If(action.Lost)
}

// adviseManaged replaces the remedy of the last alarm if a supervisor manages the disk.
func (p *problems) adviseManaged(c topology.Chunkserver, remedy func(managedDisk) action.Remedy) {
	if d, _ := p.managed(c); d.dir != "" {
		p.advise(remedy(d))
	}
}

// swap says how to replace a disk that still works.
func (d managedDisk) swap() action.Text {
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
