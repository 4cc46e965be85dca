package clusterview

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
)

// Nobody starts or stops a chunkserver by hand on a machine that "ashlar setup" has prepared. The remedies about its
// disks name the commands of "ashlar machine disk" instead.

// managedDisk is the disk of a chunkserver on a supervised machine.
type managedDisk struct {
	machine string
	// dir is quoted for a shell. It is empty if the disk was removed from the machine.
	dir string
	// add is the command that adds a disk to the same pool.
	add string
}

// managed returns the disk of a chunkserver, and reports whether a supervisor manages it.
func (p *View) managed(c topology.Chunkserver) (managedDisk, bool) {
	m := p.MachineOf(c.ID)
	if !m.GetSupervised() || m.GetLeaving() || c.Location == nil {
		return managedDisk{}, false
	}
	d := managedDisk{machine: m.GetName(), add: "ashlar machine disk add DEVICE --format"}
	if c.Pool != topology.DefaultPool {
		d.add += " --pool " + names.Shell(c.Pool)
	}
	if c.Successor == 0 && slices.ContainsFunc(m.GetKnownDaemons(), func(k *metav1.MachineDaemon) bool {
		return k.GetDir() == c.Location.Dir && (k.GetChunkserver() == uint64(c.ID) || k.GetChunkserver() == 0 && !c.Removing)
	}) {
		d.dir = names.Shell(c.Location.Dir)
	}
	return d, true
}

// replaceDisk says how to replace a disk that does not work. The steps work in either order.
func (p *View) replaceDisk(c topology.Chunkserver) string {
	switch d, ok := p.managed(c); {
	case !ok:
		return "replace the disk and start the chunkserver with an empty directory"
	case d.dir == "":
		return fmt.Sprintf("add a new disk on %s (%s)", d.machine, d.add)
	default:
		return fmt.Sprintf("remove the disk on %s (ashlar machine disk remove %s) and add a new one there (%s)", d.machine, d.dir, d.add)
	}
}

// commandFor returns the command that takes a chunkserver out of the cluster. verb is drain or remove, whichever is
// next for a chunkserver that was started by hand.
func (p *View) commandFor(c topology.Chunkserver, verb string) string {
	if d, _ := p.managed(c); d.dir != "" {
		return fmt.Sprintf("on %s: ashlar machine disk remove %s", d.machine, d.dir)
	}
	return fmt.Sprintf("ashlar chunkserver %s %d", verb, c.ID)
}

// adviseManaged replaces the remedy of the last alarm if a supervisor manages the disk. The operands of format are the
// machine, the command that adds a disk, and the one that removes this disk.
func (p *problems) adviseManaged(c topology.Chunkserver, format string) {
	if d, _ := p.managed(c); d.dir != "" {
		p.advise(fmt.Sprintf(format, d.machine, d.add, "ashlar machine disk remove "+d.dir))
	}
}

// The remedies for adviseManaged.
const (
	swapDisk  = "add a disk on %[1]s (%[2]s), and then remove this one (%[3]s)."
	freeSpace = "Free space with the commands that ashlar cluster space lists, or add a disk on %[1]s (%[2]s)."
)
