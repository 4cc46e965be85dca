package transcript

import (
	"strconv"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// agentReported is a time after which a disk agent has reported a change.
const agentReported = 2500 * time.Millisecond

func startAgents(c *Call) error {
	for _, name := range c.Args {
		c.site.agents[name] = c.machine(name).RunDiskAgent()
		time.Sleep(agentReported) // the copysets elect new leaders
	}
	return nil
}

func driveFault(c *Call) error {
	a := c.site.agents[c.Args[0]]
	if a == nil {
		return mistakef("%s has no disk agent", c.Args[0])
	}
	serial := c.Args[1]
	switch c.Args[2] {
	case "plug":
		a.PlugDevice(&metav1.OtherDevice{Serial: serial, Free: true, Size: uint64(c.Size(3, 0))})
	case "plug-used":
		a.PlugDevice(&metav1.OtherDevice{Serial: serial, Reason: "has partitions"})
	case "plug-raw":
		a.PlugDevice(&metav1.OtherDevice{Serial: serial, UnknownData: true, Reason: "has unknown data"})
	case "plug-disk":
		id, err := strconv.ParseUint(c.arg(3), 10, 64)
		if err != nil {
			return mistakef("%q is not the id of a disk", c.arg(3))
		}
		a.PlugDevice(&metav1.OtherDevice{Serial: serial, Chunkserver: id, Reason: "cannot be mounted"})
	case "pull":
		a.Pull(serial)
	case "worn":
		a.SetHealth(serial, &metav1.DriveHealth{State: apistate.DriveWorn, Reason: "has used 97 % of its rated life", WearPercent: new(uint32(97))})
	case "failing":
		a.SetHealth(serial, &metav1.DriveHealth{State: apistate.DriveFailing, Reason: "has 8 sectors that cannot be read", PendingSectors: new(uint64(8))})
	case "no-smart":
		a.SetHealth(serial, nil)
	default:
		return mistakef("unknown change %q", c.Args[2])
	}
	time.Sleep(agentReported)
	return nil
}
