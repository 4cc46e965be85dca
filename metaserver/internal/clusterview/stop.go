package clusterview

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/stopcheck"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// A gateway reports its sessions every second. With more than sessionsFew, it does so only every 5 to 6 s while their number
// stays, and they are current for sessionsAgeMax.
const sessionsFew, sessionsAgeMax = 64, 8 * time.Second

// StopState returns the input of stopcheck.Check. sessions returns a gateway's last report with its time.
func (p *View) StopState(m *Metaserver, sessions func(gateway uint64) ([]*metav1.Session, time.Time)) *stopcheck.Cluster {
	c := &stopcheck.Cluster{
		Now: p.Cluster.Now, Away: map[string]string{}, Chunkservers: map[layout.ChunkserverID]stopcheck.Daemon{},
		Copysets: p.Cluster.Placement.Copysets, Links: p.Cluster.Links,
	}
	for _, machine := range p.Machines() {
		switch id := machine.GetId(); {
		case machine.GetLeaving():
			c.Away[machine.GetName()] = "being removed"
		case p.planned.Maintenance[id] != nil:
			c.Away[machine.GetName()] = "in maintenance"
		case p.planned.Upgrading == id:
			c.Away[machine.GetName()] = "being upgraded"
		case slices.Contains(p.machines().ordered, id): // an order outlasts a stopped or forgotten upgrade
			c.Away[machine.GetName()] = "restarting or stopping its daemons"
		}
	}
	for _, s := range p.Cluster.Chunkservers {
		stateKnown := s.Heard || p.Cluster.Age >= p.grace
		down := stateKnown && !s.Up && !s.Silent
		c.Chunkservers[s.ID] = stopcheck.Daemon{
			Name: fmt.Sprintf("chunkserver %d", s.ID), Machine: p.placeOf(p.MachineOf(s.ID), s.Address), Last: s.Last,
			Down: s.DiskError != "" || down,
		}
	}
	for _, g := range p.Cluster.Gateways {
		list, at := sessions(g.ID)
		c.Gateways = append(c.Gateways, p.stopGateway(g, list, at))
	}
	c.Metaservers = p.stopMetaservers(m)
	p.addStopEtcd(c, m)
	return c
}

// OkToStop returns which machines can be stopped, or nil if the cluster has none. It omits those that are down. c is
// the result of StopState.
func (p *View) OkToStop(c *stopcheck.Cluster) *metav1.OkToStop {
	var machines []string
	for _, m := range p.Machines() {
		if m.GetState() != apistate.MachineDown {
			machines = append(machines, m.GetName())
		}
	}
	if len(machines) == 0 {
		return nil
	}

	out := &metav1.OkToStop{}
	for i, reasons := range stopcheck.CheckEach(c, machines) {
		catchUp := slices.ContainsFunc(reasons, func(r stopcheck.Reason) bool { return r.CatchUp })
		other := slices.ContainsFunc(reasons, func(r stopcheck.Reason) bool { return !r.Temporary || r.ID == stopcheck.CopysetChange })
		switch {
		case len(reasons) == 0:
			out.Machines = append(out.Machines, machines[i])
		case catchUp && !other:
			out.AfterCatchUp = append(out.AfterCatchUp, machines[i])
		default:
			out.Refused = append(out.Refused, machines[i])
		}
	}
	if len(out.GetAfterCatchUp()) > 0 {
		out.SecondsLeft = p.CatchUpSeconds()
	}
	return out
}

// placeOf returns the name of a daemon's machine. If m is nil, that is the only machine at its address, or else the host.
func (p *View) placeOf(m *metav1.Machine, address string) string {
	host, _, _ := net.SplitHostPort(address[strings.LastIndex(address, "/")+1:])
	return cmp.Or(m.GetName(), p.MachineAt(address).GetName(), host, address)
}

func (p *View) stopGateway(g topology.Gateway, sessions []*metav1.Session, at time.Time) stopcheck.Gateway {
	address := net.JoinHostPort(g.From, "0") // its portals may be on another network
	if (g.From == "" || names.Loopback(address)) && len(g.Addresses()) > 0 {
		address = g.Addresses()[0]
	}
	out := stopcheck.Gateway{
		Daemon: stopcheck.Daemon{Name: "gateway " + g.Name, Machine: p.placeOf(p.machines().byID[g.Machine], address), Down: !g.MayServe, Last: g.Last},
		State:  Gateway(g),
	}
	if g.Up {
		// Heartbeats are more frequent than reports, so their number of sessions reveals a login or logout.
		out.Sessions, out.Current = sessions, !at.IsZero() && p.Cluster.Now.Sub(at) <= sessionsAgeMax && len(sessions) == int(g.Sessions)
		if len(sessions) <= sessionsFew && at.Before(out.Last) {
			out.Last = at
		}
		return out
	}
	for _, l := range p.lost() { // it may only have lost the metaservers
		if l.GetGateway() == g.Name {
			out.Sessions = append(out.Sessions, &metav1.Session{Gateway: g.Name, Initiator: l.GetInitiator(), Target: l.GetTarget()})
		}
	}
	return out
}

// lastSeen returns the time of a machine's last call in this term, or zero.
func (p *View) lastSeen(m *metav1.Machine) time.Time {
	if at := time.UnixMilli(m.GetLastSeenUnixMs()); p.Cluster.Now.Sub(at) <= p.Cluster.Age {
		return at
	}
	return time.Time{}
}

// stopMetaservers returns the candidates, and the metaservers that have left the election. A key in the election outlasts
// its process, so a standby on a machine is only as recent as that machine.
func (p *View) stopMetaservers(m *Metaserver) (out []stopcheck.Daemon) {
	type place struct {
		machine *metav1.Machine
		daemon  *metav1.MachineDaemon
	}
	places := map[[2]string]place{}
	for _, machine := range p.Machines() {
		for _, d := range machine.GetKnownDaemons() {
			if d.GetRole() != RoleMetaserver || d.GetName() == "" {
				continue
			}
			places[[2]string{d.GetName(), d.GetAddress()}] = (place{machine, d})
			if p.MetaserverMissing(d) {
				out = append(out, stopcheck.Daemon{Name: "metaserver " + d.GetName(), Machine: machine.GetName(), Down: p.Cluster.Age >= p.grace})
			}
		}
	}
	for i, c := range m.Candidates {
		at := places[[2]string{c.Name, c.Address}]
		d := stopcheck.Daemon{Name: "metaserver " + c.Name, Machine: p.placeOf(at.machine, c.Address), Last: p.Cluster.Now}
		if i > 0 && at.machine != nil {
			d.Last = p.lastSeen(at.machine)
			d.Down = at.daemon.GetState() != apistate.DaemonUp
		}
		d.Down = d.Down || i > 0 && slices.ContainsFunc(m.Blocked, func(b Blocked) bool { return b.Name == c.Name })
		out = append(out, d)
	}
	return out
}

// addStopEtcd adds the members of etcd. Each endpoint of an external one counts as a voter.
func (p *View) addStopEtcd(c *stopcheck.Cluster, m *Metaserver) {
	v := m.EtcdMembers
	if !m.EtcdBuiltin {
		for _, e := range m.Etcd {
			d := stopcheck.Daemon{Name: "etcd at " + e.Endpoint, Machine: p.placeOf(nil, e.Endpoint), Down: e.Silent, Last: e.Responded}
			c.Etcd = append(c.Etcd, stopcheck.EtcdMember{Daemon: d})
		}
		return
	}
	c.EtcdUnknown = v == nil || slices.ContainsFunc(v.Members, func(e etcdmembers.Member) bool { return e.Machine == "" && !e.Learner })
	if c.EtcdUnknown {
		return
	}
	c.EtcdChanging = v.Changing()
	for _, e := range v.Members {
		d := stopcheck.Daemon{Name: "etcd", Machine: cmp.Or(e.MachineName, e.Name), Down: e.Gone || e.Down >= MemberDownAfter}
		if e.Healthy {
			d.Last = v.At
			if machine := p.machines().byID[e.Machine]; machine != nil && p.lastSeen(machine).Before(v.At) {
				d.Last = p.lastSeen(machine)
			}
		}
		c.Etcd = append(c.Etcd, stopcheck.EtcdMember{Daemon: d, Learner: e.Learner})
	}
}
