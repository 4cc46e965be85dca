package transcript

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// eachDaemon calls f for each daemon in the arguments, and forEtcd for "etcd".
func eachDaemon(c *Call, f func(*testcluster.Daemon), forEtcd func()) error {
	for _, name := range c.Args {
		if name == "etcd" {
			forEtcd()
		} else {
			f(c.daemon(name))
		}
	}
	return nil
}

func stop(c *Call) error { return eachDaemon(c, (*testcluster.Daemon).Stop, c.Cluster().Etcd.Stop) }

func start(c *Call) error { return eachDaemon(c, (*testcluster.Daemon).Start, c.Cluster().Etcd.Start) }

func kill(c *Call) error { return eachDaemon(c, (*testcluster.Daemon).Kill, c.Cluster().Etcd.Stop) }

func isolate(c *Call) error {
	return eachDaemon(c, (*testcluster.Daemon).Isolate, func() { c.Cluster().Etcd.Node.SetIsolated(true) })
}

func wipe(c *Call) error {
	wipeDir := func(d *testcluster.Daemon) {
		find(c.Script, d.Name, c.Cluster().Metaservers, func(m *testcluster.Metaserver) string { return m.Name }).WipeDir()
	}
	return eachDaemon(c, wipeDir, c.Cluster().Etcd.Wipe)
}

func cut(c *Call) error {
	c.daemon(c.Args[0]).Cut(c.daemon(c.Args[1]))
	return nil
}

func delay(c *Call) error {
	c.daemon(c.Args[0]).Delay(c.daemon(c.Args[1]), c.Duration(2))
	return nil
}

func freeze(c *Call) error {
	c.machine(c.Args[0]).Freeze()
	return nil
}

func setClock(c *Call) error {
	ahead, err := time.ParseDuration(c.Args[1])
	if err != nil {
		return mistakef("%v", err)
	}
	machines := c.Cluster().Machines
	if c.Args[0] != "all" {
		machines = []*testcluster.Machine{c.machine(c.Args[0])}
	}
	for _, m := range machines {
		m.SetClock(ahead)
	}
	return nil
}

func impair(c *Call) error {
	name, fault := c.Args[0], simnet.Fault(c.Args[1])
	switch {
	case !slices.Contains(simnet.Faults, fault):
		return mistakef("unknown fault %q", fault)
	case strings.HasPrefix(name, "gateway-"):
		c.gateway(name).ImpairHosts(fault)
	case len(c.Args) == 2:
		c.machine(name).Impair(fault)
	case c.Args[2] == "port":
		c.machine(name).ImpairPort(fault)
	default:
		c.machine(name).ImpairLink(c.machine(c.Args[2]), fault)
	}
	return nil
}

func limitPorts(c *Call) error {
	mbit, err := strconv.Atoi(c.Args[0])
	if err != nil {
		return mistakef("%q is not a number of Mbit/s", c.Args[0])
	}
	c.Cluster().SetRate(simnet.Rate(mbit) * simnet.Mbit)
	return nil
}

func outage(c *Call) error {
	var ports []*simnet.Port
	for _, name := range c.Args[1:] {
		ports = append(ports, c.machine(name).Port())
	}
	testcluster.Outage(c.Duration(0), ports...)
	return nil
}

func heal(c *Call) error {
	c.Cluster().Heal()
	return nil
}

func slowEtcd(c *Call) error {
	c.Cluster().Etcd.SetWriteDelay(c.Duration(0))
	return nil
}

func eachMachine(c *Call, f func(*testcluster.Machine)) error {
	for _, name := range c.Args {
		f(c.machine(name))
	}
	return nil
}

func powerOff(c *Call) error  { return eachMachine(c, (*testcluster.Machine).PowerOff) }
func powerOn(c *Call) error   { return eachMachine(c, (*testcluster.Machine).PowerOn) }
func partition(c *Call) error { return eachMachine(c, (*testcluster.Machine).Partition) }

func (c *Call) gateway(name string) *testcluster.Gateway {
	return find(c.Script, name, c.Cluster().Gateways, func(g *testcluster.Gateway) string { return g.Name })
}

func eachGateway(c *Call, f func(*testcluster.Gateway)) error {
	for _, name := range c.Args {
		f(c.gateway(name))
	}
	return nil
}

func unplug(c *Call) error   { return eachGateway(c, (*testcluster.Gateway).Unplug) }
func cutHosts(c *Call) error { return eachGateway(c, (*testcluster.Gateway).CutHosts) }

func systemDisk(c *Call) error {
	percent, err := strconv.Atoi(c.Args[1])
	if err != nil {
		return mistakef("%q is not a percentage", c.Args[1])
	}
	c.machine(c.Args[0]).FillSystemDisk(percent)
	return nil
}

func diskFault(c *Call) error {
	s := find(c.Script, c.Args[0], c.Cluster().Chunkservers, func(s *testcluster.Chunkserver) string { return s.Name })
	switch c.Args[1] {
	case "slow":
		s.Disk.SetSyncDelay(c.Duration(2))
	case "fail":
		s.Disk.SetFailed(true)
	case "fail-reads":
		s.Disk.SetReadsFailed(true)
	case "full-below":
		s.Disk.SetFullBelow(true)
	case "repair":
		s.Disk.SetFullBelow(false)
		s.Disk.SetReadsFailed(false)
		s.Disk.SetFailed(false)
	case "fill":
		return s.Disk.Fill(c.Size(2, 0))
	case "unfill":
		return s.Disk.Unfill()
	case "resize":
		s.Disk.Resize(c.Size(2, 0))
	case "damage":
		blocks, err := s.Disk.Damage(Pattern(c.arg(2), c.Size(3, 0), sectorSize))
		if err == nil && blocks == 0 {
			return fmt.Errorf("the data file of %s has no such block: stop the chunkserver first", s.Name)
		}
		return err
	case "encrypt":
		s.Encrypt(c.arg(2))
	case "zone":
		s.Stop()
		s.Config.Zone = c.arg(2)
		s.Start()
	case "lose":
		c.site.lost[s.Name] = s.LoseDisk()
	case "put-back":
		if c.site.lost[s.Name] == nil {
			return mistakef("%s has lost no disk", s.Name)
		}
		s.Kill()
		s.Disk = c.site.lost[s.Name]
		delete(c.site.lost, s.Name)
	default:
		return mistakef("unknown fault %q", c.Args[1])
	}
	return nil
}
