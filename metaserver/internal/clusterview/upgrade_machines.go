package clusterview

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/etcdmembers"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/metaserver/internal/upgrade"
)

// UpgradeCluster returns the input of a rolling upgrade, without its Risks. It needs m's Level, Candidates and
// EtcdMembers.
func (p *View) UpgradeCluster(m Metaserver, all []*inventory.Machine) *upgrade.Cluster {
	out := &upgrade.Cluster{Now: p.Cluster.Now, Level: m.Level}
	supervised := map[[2]string]bool{}
	behind := p.replicasBehind()
	for _, in := range all {
		state := p.machines().byID[in.ID]
		if state == nil || !in.Supervised {
			continue
		}
		for _, d := range state.GetKnownDaemons() {
			supervised[[2]string{d.GetRole(), cmp.Or(d.GetName(), strconv.FormatUint(d.GetChunkserver(), 10))}] = true
		}
		if state.GetLeaving() {
			continue
		}
		u := upgradeMachine(in, state)
		u.Unready = cmp.Or(u.Unready, etcdUnready(m.EtcdMembers, in.ID))
		if b := behind[in.ID]; b.count > 0 {
			u.Left += b.count
			u.Unready = cmp.Or(u.Unready, b.failure, p.catchUpText(b))
			u.Advanced = b.moved
			if b.waiting == b.count {
				u.Advanced = out.Now
			}
		}
		out.Machines = append(out.Machines, u)
	}
	out.ByHand = slices.DeleteFunc(p.Daemons(m), func(d *metav1.UpgradeDaemon) bool {
		return !d.GetUp() || supervised[[2]string{d.GetKind(), d.GetName()}]
	})
	return out
}

// upgradeMachine describes a machine by its supervisor's report and its daemons.
func upgradeMachine(in *inventory.Machine, state *metav1.Machine) *upgrade.Machine {
	u := &upgrade.Machine{
		ID: in.ID, Name: in.Name, Zone: in.Zone, Maintenance: state.GetMaintenance() != nil, ConfigError: in.ConfigError,
		Reporting: in.Processes != nil, Installed: in.Installed, Order: in.Order, Running: []string{in.Version},
	}
	for _, process := range in.Processes {
		u.Running = append(u.Running, cmp.Or(process.Version, in.Version))
		u.Restarts += process.Restarts
		if process.Version != in.Installed.GetVersion() {
			u.Left++
		}
	}
	slices.Sort(u.Running)
	u.Running = slices.Compact(u.Running)
	for _, d := range state.GetKnownDaemons() {
		u.Active = u.Active || d.GetActive()
		switch managed := d.GetDir() != "" || d.GetRole() != RoleChunkserver; {
		case d.GetFailing() && d.GetState() != apistate.DaemonUp: // one that is up may have been repaired since
			u.Crashing = cmp.Or(u.Crashing, DaemonName(d)+" keeps failing: "+cmp.Or(d.GetError(), "it has exited several times"))
			fallthrough
		case d.GetState() != apistate.DaemonUp && managed:
			u.Unready = cmp.Or(u.Unready, DaemonName(d)+" is not up")
		case d.GetRole() == RoleMetaserver && d.GetName() == "": // only a candidate has a name
			u.Unready = cmp.Or(u.Unready, "its metaserver has not joined the election")
		}
	}
	return u
}

// etcdUnready returns why the etcd member of a machine is not in service, or "". v is nil for an external etcd.
func etcdUnready(v *etcdmembers.View, machine string) string {
	if v != nil && slices.ContainsFunc(v.Members, func(m etcdmembers.Member) bool { return m.Machine == machine && !m.Healthy }) {
		return "its etcd member is catching up"
	}
	return ""
}

// arrears are the replicas of one machine that have not caught up.
type arrears struct {
	// waiting is how many of count wait for their turn.
	count, waiting int
	bytes          uint64
	// moved is when any of them last made progress.
	moved time.Time
	// failure describes one that reports an error, or has stalled.
	failure string
}

// catchUpText describes replicas that are catching up. What keeps changing is in parentheses.
func (p *View) catchUpText(a arrears) string {
	const text = "its replicas are catching up"
	seconds := p.CatchUpSeconds()
	switch {
	case a.bytes == 0:
		return text
	case seconds == 0:
		return fmt.Sprintf("%s (%s left)", text, format.Size(a.bytes))
	}
	return fmt.Sprintf("%s (%s and about %s left)", text, format.Size(a.bytes), format.TimeLeft(seconds))
}

// replicasBehind returns the replicas that are not back in service, by machine id. It omits disks that have failed or were
// replaced, because their replicas never will be.
func (p *View) replicasBehind() map[string]arrears {
	out := map[string]arrears{}
	for _, c := range p.Cluster.Copysets {
		for _, peer := range c.Record.Peers {
			s := p.Servers[peer.Chunkserver]
			if s.DiskError != "" || s.Successor != 0 || !p.inArrears(c, peer) {
				continue
			}
			machine := p.MachineOf(peer.Chunkserver).GetId()
			a := out[machine]
			if r := c.Reports[peer.Chunkserver]; r != nil && r.Error != "" {
				a.failure = cmp.Or(a.failure, fmt.Sprintf("the replica of copyset %d on chunkserver %d has failed: %s", c.Record.ID, s.ID, r.Error))
			}
			if u, ok := c.CatchUp(peer.ID); ok {
				a.bytes += p.Cluster.Progress[catchUpTask(c)].Left(u)
				a.failure = cmp.Or(a.failure, catchUpStall(c, u))
				if u.Waiting {
					a.waiting++
				}
				if u.Moved.After(a.moved) {
					a.moved = u.Moved
				}
			}
			a.count++
			out[machine] = a
		}
	}
	return out
}

// inArrears reports whether a voter has not caught up, or one of two replicas is not current yet. In maintenance it cannot be, and
// only has to catch up.
func (p *View) inArrears(c topology.Copyset, peer placement.Peer) bool {
	if !slices.Contains(p.Awaited(c), peer) {
		return peer.Role == placement.Voter && !p.caughtUp(c, peer)
	}
	_, catchingUp := c.CatchUp(peer.ID)
	return catchingUp || !p.works(c, peer) || !p.Cluster.Placement.Servers[peer.Chunkserver].Maintenance
}

// caughtUp reports whether a voter works and is near its leader. Leaders move back to a machine after its restart, so a
// brief time without one does not count; the stop check of the next machine still waits for it.
func (p *View) caughtUp(c topology.Copyset, peer placement.Peer) bool {
	if c.Leader == nil {
		r := c.Reports[peer.Chunkserver]
		_, catchingUp := c.CatchUp(peer.ID)
		return c.Leaderless <= Electing && r != nil && r.Error == "" && !catchingUp
	}
	return c.Near(peer.ID) && !p.isBehind(c, peer)
}

// Daemons returns all daemons with their versions.
func (p *View) Daemons(m Metaserver) []*metav1.UpgradeDaemon {
	var out []*metav1.UpgradeDaemon
	for _, c := range m.Candidates {
		out = append(out, &metav1.UpgradeDaemon{
			Kind: "metaserver", Name: c.Name, Address: c.Address, Version: c.Version, Level: c.Level, Up: true,
		})
	}
	for _, c := range p.Cluster.Chunkservers {
		out = append(out, &metav1.UpgradeDaemon{
			Kind: "chunkserver", Name: strconv.FormatUint(uint64(c.ID), 10), Address: c.Address, Version: c.Version, Level: uint32(c.Level), Up: c.Up,
		})
	}
	for _, g := range p.Cluster.Gateways {
		out = append(out, &metav1.UpgradeDaemon{
			Kind: "gateway", Name: g.Name, Address: strings.Join(g.Addresses(), ", "), Version: g.Version, Level: uint32(g.Level), Up: g.Up,
		})
	}
	return out
}
