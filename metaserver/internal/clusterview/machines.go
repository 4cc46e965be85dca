package clusterview

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/election"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The roles of daemons.
const (
	RoleEtcd        = "etcd"
	RoleMetaserver  = "metaserver"
	RoleChunkserver = "chunkserver"
	RoleGateway     = "gateway"
	RoleWorker      = "worker"
	RoleConsole     = "console"
)

// roleOrder is the order in which a machine's daemons are listed.
var roleOrder = []string{RoleEtcd, RoleMetaserver, RoleChunkserver, RoleGateway, RoleWorker, RoleConsole}

const (
	// silenceMin is the shortest silence after which a machine is down. Its daemons call once a second.
	silenceMin = 5 * time.Second
	// silenceSpread is how far apart the daemons of a machine that fails are found to be down. The machine is down with
	// the first of them, so that they raise one alarm.
	silenceSpread = 1500 * time.Millisecond
)

// machineIndex has the machines as API messages.
type machineIndex struct {
	all             []*metav1.Machine
	byID            map[string]*metav1.Machine
	byChunkserver   map[layout.ChunkserverID]*metav1.Machine
	downMetaservers []*metav1.Metaserver
	// ordered has the ids of the machines whose supervisors are carrying out an order.
	ordered []string
}

// WithInventory adds the machines and the hosts' paths to the view, and returns it.
func (p *View) WithInventory(v *inventory.Inventory, candidates func() []election.Candidate) *View {
	p.machines = sync.OnceValue(func() *machineIndex { return p.indexMachines(v.Machines(), candidates()) })
	p.lostPaths = v.Paths.Lost
	p.refusals = &v.Refusals
	p.diskReports = sync.OnceValue(v.Disks.Current)
	return p
}

// Machines returns all machines, sorted by name.
func (p *View) Machines() []*metav1.Machine { return p.machines().all }

// MachineOf returns the machine of a chunkserver, or nil if it has none.
func (p *View) MachineOf(id layout.ChunkserverID) *metav1.Machine {
	return p.machines().byChunkserver[id]
}

// MachineByID returns the machine with an id, or nil.
func (p *View) MachineByID(id string) *metav1.Machine { return p.machines().byID[id] }

// MetaserverMissing reports whether a metaserver has been a candidate, and is none now.
func (p *View) MetaserverMissing(d *metav1.MachineDaemon) bool {
	return slices.ContainsFunc(p.machines().downMetaservers, func(m *metav1.Metaserver) bool {
		return m.GetName() == d.GetName() && m.GetAddress() == d.GetAddress()
	})
}

// Leaving reports whether the machine with an id is being removed.
func (p *View) Leaving(machine string) bool { return p.machines().byID[machine].GetLeaving() }

// HasStandbyBesides reports whether a metaserver could take over on a machine that stays, other than the one with an id.
func (p *View) HasStandbyBesides(machine string) bool {
	return slices.ContainsFunc(p.Machines(), func(m *metav1.Machine) bool {
		return m.GetId() != machine && !m.GetLeaving() && slices.ContainsFunc(m.GetKnownDaemons(), func(d *metav1.MachineDaemon) bool {
			return d.GetRole() == RoleMetaserver && d.GetState() == apistate.DaemonUp && d.GetName() != "" // only a candidate has a name
		})
	})
}

func (p *View) indexMachines(all []*inventory.Machine, candidates []election.Candidate) *machineIndex {
	x := &machineIndex{byID: map[string]*metav1.Machine{}, byChunkserver: map[layout.ChunkserverID]*metav1.Machine{}}
	gateways := map[string][]topology.Gateway{}
	for _, g := range p.Cluster.Gateways {
		gateways[g.Machine] = append(gateways[g.Machine], g)
	}
	for _, m := range all {
		b := &machineBuilder{View: p, in: m, out: Machine(m.Machine), heard: m.Heard, silent: m.Silent}
		b.out.Address = cmp.Or(m.Address, m.From)
		b.out.Daemons = m.Following
		b.out.LastSeenUnixMs = m.SeenUnixMs
		b.out.Supervised = m.Supervised
		b.out.Zone = m.Zone
		b.out.Version = m.Version
		b.out.ConsoleUrl = m.ConsoleURL
		b.out.ConfigError = m.ConfigError
		b.out.SystemDisks = m.SystemDisks
		x.downMetaservers = append(x.downMetaservers, b.addMetaservers(candidates)...)
		if m.Order.GetState() == apistate.OrderRunning {
			x.ordered = append(x.ordered, m.ID)
		}
		b.addChunkservers()
		b.addGateways(gateways[m.ID])
		down := b.down()
		b.addSupervised()
		b.setState(down)
		p.addPlanned(b.out)
		x.all = append(x.all, b.out)
		x.byID[m.ID] = b.out
		for _, id := range m.Chunkservers {
			x.byChunkserver[id] = b.out
		}
	}
	return x
}

// machineBuilder joins what a machine reports with what the cluster knows of its daemons.
type machineBuilder struct {
	*View
	in  *inventory.Machine
	out *metav1.Machine
	// heard and silent are as in inventory.Machine, but include heartbeats.
	heard  bool
	silent time.Duration
	// serving is true if a chunkserver responds although its heartbeats do not arrive.
	serving bool
}

// add adds a daemon that has registered. last and seen are as in topology.Chunkserver.
func (b *machineBuilder) add(d *metav1.MachineDaemon, up bool, version string, last, seen time.Time) {
	switch {
	case up:
		d.State = apistate.DaemonUp
	case last.IsZero() && b.Cluster.Age < b.grace:
		d.State = apistate.DaemonUnknown
	default:
		d.State = apistate.DaemonDown
	}
	if !last.IsZero() {
		b.silent = min(b.silent, b.Cluster.Now.Sub(last))
		b.heard = true
	}
	if !seen.IsZero() {
		b.out.LastSeenUnixMs = max(b.out.GetLastSeenUnixMs(), seen.UnixMilli())
	}
	b.out.Version = cmp.Or(b.out.GetVersion(), version)
	b.out.KnownDaemons = append(b.out.KnownDaemons, d)
}

// addMetaservers adds the metaservers, and returns those that are not candidates.
func (b *machineBuilder) addMetaservers(candidates []election.Candidate) (missing []*metav1.Metaserver) {
	for _, s := range b.in.Metaservers {
		at := slices.IndexFunc(candidates, s.Is)
		b.add(&metav1.MachineDaemon{Role: RoleMetaserver, Name: s.Name, Address: s.Address, Active: at == 0}, at >= 0, s.Version, time.Time{}, time.Time{})
		if at < 0 {
			missing = append(missing, &metav1.Metaserver{Name: s.Name, Address: s.Address, Version: s.Version})
		}
	}
	return missing
}

// addChunkservers adds the disks, and the chunkservers that should be running.
func (b *machineBuilder) addChunkservers() {
	var zones []string
	for _, id := range b.in.Chunkservers {
		c, ok := b.Servers[id]
		if !ok {
			continue
		}
		zones = append(zones, c.Zone)
		b.serving = b.serving || c.Silent
		b.out.Disks = append(b.out.Disks, &metav1.MachineDisk{
			Chunkserver: uint64(id), Pool: c.Pool, State: b.diskState(c), Capacity: c.Capacity, Used: c.Used, Location: locationMessage(c.Location),
			UsageUnknown: usageUnknown(c),
		})
		if !Retired(c) && c.Successor == 0 {
			b.add(&metav1.MachineDaemon{Role: RoleChunkserver, Chunkserver: uint64(id), Address: c.Address}, c.Up || c.Silent, c.Version, c.Last, c.Seen)
		}
	}
	slices.Sort(zones)
	b.out.Zone = cmp.Or(b.out.GetZone(), strings.Join(slices.Compact(zones), ","))
}

func (p *View) diskState(c topology.Chunkserver) string {
	switch {
	case c.Successor != 0:
		return apistate.DiskReplaced
	case !c.Heard && (c.Silent || p.Cluster.Age < p.grace):
		return apistate.DiskUnknown
	case c.DiskError != "":
		return apistate.DiskFailed
	case !c.Up && !c.Silent:
		return apistate.DiskDown
	case c.Draining && c.Copysets == 0 && c.FormerCopysets == 0:
		return apistate.DiskDrained
	case c.Draining:
		return apistate.DiskDraining
	case c.Slow != "":
		return apistate.DiskSlow
	}
	return apistate.DiskOK
}

func (b *machineBuilder) addGateways(all []topology.Gateway) {
	for _, g := range all {
		b.add(&metav1.MachineDaemon{Role: RoleGateway, Name: g.Name, Address: strings.Join(g.Addresses(), ",")}, g.Up, g.Version, g.Last, g.Seen)
	}
}

// has reports whether the machine has a daemon in a state.
func (b *machineBuilder) has(state string) bool {
	return slices.ContainsFunc(b.out.GetKnownDaemons(), func(d *metav1.MachineDaemon) bool { return d.GetState() == state })
}

// down reports whether nothing on the machine shows a sign of life.
func (b *machineBuilder) down() bool {
	limit := max(b.grace, silenceMin)
	if b.serving || slices.ContainsFunc(b.out.GetKnownDaemons(), (*metav1.MachineDaemon).GetActive) {
		return false
	}
	return b.silent > limit && !b.has(apistate.DaemonUp) || b.silent > limit-silenceSpread && b.has(apistate.DaemonDown)
}

// addSupervised adds what the supervisor knows of each daemon, and the daemons that have not registered.
func (b *machineBuilder) addSupervised() {
	registered := slices.Clone(b.out.GetKnownDaemons())
	for i, s := range b.in.Daemons {
		d := &metav1.MachineDaemon{Role: s.Role, Address: s.Address, State: apistate.DaemonUnknown}
		if known := match(registered, s); known != nil {
			d = known
		} else {
			b.out.KnownDaemons = append(b.out.KnownDaemons, d)
		}
		d.Dir = s.Dir
		if b.in.Processes != nil {
			addProcess(d, b.in.Processes[i])
		}
		for _, disk := range b.out.GetDisks() {
			if disk.GetChunkserver() == d.GetChunkserver() {
				disk.Dir = s.Dir
			}
		}
	}
	for _, name := range b.in.Following {
		if address, ok := strings.CutPrefix(name, RoleEtcd+" "); ok && !b.in.Supervised {
			b.out.KnownDaemons = append(b.out.KnownDaemons, &metav1.MachineDaemon{Role: RoleEtcd, Address: address, State: apistate.DaemonUp})
		}
	}
	slices.SortStableFunc(b.out.KnownDaemons, func(x, y *metav1.MachineDaemon) int {
		return slices.Index(roleOrder, x.GetRole()) - slices.Index(roleOrder, y.GetRole())
	})
}

// match returns the registered daemon that a supervised one is, or nil. A supervisor runs one metaserver and one gateway.
// Its chunkservers have a port each, which stays when the machine's address changes; the newest at a port is the one.
func match(registered []*metav1.MachineDaemon, s inventory.Daemon) *metav1.MachineDaemon {
	port := func(address string) string { return address[strings.LastIndex(address, ":")+1:] }
	for _, d := range slices.Backward(registered) {
		if d.GetRole() == s.Role && (s.Role != RoleChunkserver || port(d.GetAddress()) == port(s.Address)) {
			return d
		}
	}
	return nil
}

// addProcess adds the state of a daemon's process. For a daemon that has registered, running is not enough to be up.
func addProcess(d *metav1.MachineDaemon, p inventory.Process) {
	d.Failing = p.Failing
	d.Error = p.Error
	d.Restarts = p.Restarts
	switch {
	case p.State == apistate.ProcessFailed:
		d.State = apistate.DaemonFailed
	case p.State == apistate.ProcessStopped:
		d.State = apistate.DaemonDown
	case p.State != apistate.ProcessRunning && d.GetState() != apistate.DaemonUp:
		d.State = apistate.DaemonStarting
	case d.GetState() == apistate.DaemonUnknown:
		d.State = apistate.DaemonUp
	}
}

func (b *machineBuilder) setState(down bool) {
	m := b.out
	broken := slices.ContainsFunc(m.GetKnownDaemons(), (*metav1.MachineDaemon).GetFailing) || b.has(apistate.DaemonDown) || b.has(apistate.DaemonFailed) ||
		b.has(apistate.DaemonStarting) || slices.ContainsFunc(m.GetDisks(), func(d *metav1.MachineDisk) bool { return d.GetState() == apistate.DiskFailed })
	switch {
	case m.GetLeaving():
		m.State = apistate.MachineLeaving
	case !m.GetSupervised() && len(m.GetKnownDaemons()) == 0 && (down || !b.heard):
		m.State = apistate.MachineIdle
	case down:
		m.State = apistate.MachineDown
		for _, d := range m.GetKnownDaemons() {
			d.State = apistate.DaemonDown
		}
		for _, d := range m.GetDisks() {
			if d.GetState() != apistate.DiskFailed && d.GetState() != apistate.DiskReplaced {
				d.State = apistate.DiskDown
			}
		}
	case !b.heard && !b.serving && !b.has(apistate.DaemonUp):
		m.State = apistate.MachineUnknown
	case broken:
		m.State = apistate.MachineDegraded
	default:
		m.State = apistate.MachineUp
	}
}

// DaemonName formats a daemon as "gateway m2", "chunkserver 3" or "etcd".
func DaemonName(d *metav1.MachineDaemon) string {
	switch {
	case d.GetChunkserver() != 0:
		return fmt.Sprint(d.GetRole(), " ", d.GetChunkserver())
	case d.GetRole() == RoleChunkserver:
		return "the chunkserver for " + d.GetDir()
	}
	return strings.TrimSpace(d.GetRole() + " " + d.GetName())
}

// MachineAt returns the only machine at the host of an address or URL, or nil.
func (p *View) MachineAt(address string) (found *metav1.Machine) {
	host, _, _ := net.SplitHostPort(address[strings.LastIndex(address, "/")+1:])
	for _, m := range p.Machines() {
		if m.GetAddress() != host {
			continue
		}
		if found != nil {
			return nil
		}
		found = m
	}
	return found
}
