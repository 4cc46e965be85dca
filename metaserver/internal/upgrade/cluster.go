package upgrade

import (
	"cmp"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/level"
)

// Cluster is what the active metaserver sees at one moment.
type Cluster struct {
	Now   time.Time
	Level level.Level
	// Machines are the supervised machines that are not being removed, sorted by name.
	Machines []*Machine
	// ByHand are the running daemons without a supervisor.
	ByHand []*metav1.UpgradeDaemon
	// Risks returns the reasons against restarting a machine now, and ignores the paths of hosts. Only reports after
	// since count as signs of life.
	Risks func(m *Machine, since time.Time) []Risk
}

// Machine is a supervised machine.
type Machine struct {
	ID, Name, Zone string
	// Active is true if the active metaserver runs on it.
	Active bool
	// Maintenance is true while the administrator may have stopped it on purpose.
	Maintenance bool
	// Reporting is true if its supervisor has reported recently. Installed and Order are from that report.
	Reporting bool
	Installed *metav1.InstalledBinary
	Order     *metav1.OrderStatus
	// ConfigError says why its configuration file is invalid, or is empty.
	ConfigError string
	// Running lists the versions of the supervisor and its daemons, each once.
	Running []string
	// Unready names what is not in service, such as "chunkserver 2 is starting". It is empty if everything is.
	Unready string
	// Left measures the remaining work: the daemons with another version than the installed one, and the replicas that
	// have not caught up.
	Left int
	// Advanced is when one of those replicas last received or applied bytes, or when all waited for their turn.
	Advanced time.Time
	// Crashing describes a daemon that keeps exiting, or is empty. Restarts counts the unplanned exits of all daemons.
	Crashing string
	Restarts uint32
}

// Risk is a reason against restarting a machine.
type Risk struct {
	// Text is a sentence.
	Text   string
	Remedy action.Remedy
	// Inherent means that the cluster lacks the redundancy even when it is healthy. Temporary means that the reason is
	// expected to end by itself.
	Inherent, Temporary bool
}

// known reports whether the machine has said what is installed on it.
func (m *Machine) known() bool { return m.Reporting && m.Installed != nil }

// settled reports whether the machine runs its installed binary, so that an order would restart nothing.
func (m *Machine) settled() bool {
	return m.known() && m.Installed.GetError() == "" && !m.Installed.GetPending()
}

// runs reports whether the machine needs no restart to run a version.
func (m *Machine) runs(version string) bool {
	if m.known() && m.Installed.GetVersion() == version {
		return !m.Installed.GetPending()
	}
	return slices.Equal(m.Running, []string{version})
}

func (c *Cluster) machine(id string) *Machine {
	if i := slices.IndexFunc(c.Machines, func(m *Machine) bool { return m.ID == id }); i >= 0 {
		return c.Machines[i]
	}
	return nil
}

// queue returns the machines that have yet to restart for a version, in order. Broken ones come first, because no other
// machine may stop before they are repaired. The active metaserver comes last, so that it fails over only once.
func (c *Cluster) queue(r *Record, version string) []*Machine {
	rank := func(m *Machine) int {
		switch {
		case m.ID == r.Machine && (r.Order != "" || r.Busy()):
			return 0
		case m.Crashing != "":
			return 1
		case m.ID == r.Machine:
			return 2
		case !m.Active:
			return 3
		}
		return 4
	}
	out := slices.DeleteFunc(slices.Clone(c.Machines), func(m *Machine) bool { return m.runs(version) && (m.ID != r.Machine || !r.Busy()) })
	slices.SortStableFunc(out, func(a, b *Machine) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a.Zone, b.Zone)) })
	return out
}

// risk returns the most lasting reason against restarting a machine that the administrator has not accepted.
func (c *Cluster) risk(r *Record, m *Machine, since time.Time) (worst Risk, found bool) {
	for _, k := range c.Risks(m, since) {
		if k.Inherent && r.AcceptPause {
			continue
		}
		if !found || worst.Temporary && !k.Temporary {
			worst = k
			found = true
		}
	}
	return worst, found
}
