package metarpc

import (
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// etcdZones is the number of zones in which a pool with two replicas needs etcd voters.
const etcdZones = 3

// checkMachineHarm rejects a removal that does harm. That of a drained machine does only if a host has no other path, or a pool
// with two replicas needs its etcd member. That of one that is down does only the latter.
func checkMachineHarm(p *clusterview.View, m *metav1.Machine, inEtcd bool) error {
	if m == nil {
		return nil
	}
	name := names.Shell(m.GetName())
	var effects, safer []string
	if pools := poolsNeedingVote(p, m); inEtcd && len(pools) > 0 {
		effects = append(effects, fmt.Sprintf("without %s, etcd has voters in fewer than three zones. Until another machine has joined, "+
			"the failure of one machine can stop I/O in these pools with two replicas: %s", name, format.List(pools)))
		token := "ashlar machine token"
		if p.IsWitness(m) {
			token += " --roles metaserver"
		}
		safer = append(safer, "If you can, first add a machine with the role metaserver ("+token+")")
	}
	running := !slices.Contains([]string{apistate.MachineDown, apistate.MachineIdle, apistate.MachineLeaving}, m.GetState())
	if running && !m.GetDrain().GetDone() {
		state := "is running"
		if m.GetState() == apistate.MachineUnknown {
			state = "may be running"
		}
		effects = append(effects, fmt.Sprintf("%s %s. The removal stops its daemons and revokes its certificate", name, state))
		effects = append(effects, lostReplicas(p, m)...)
		if !p.IsWitness(m) {
			safer = append(safer, "To keep all replicas, first move them away (ashlar machine drain "+name+" --wait)")
		}
		safer = append(safer, "For a reboot or a repair, use maintenance instead (ashlar machine maintenance "+name+" on)")
	}
	if hosts := hostsOnlyAt(p, m); running && len(hosts) > 0 {
		effects = append(effects, fmt.Sprintf("These hosts are logged in only at %s, and lose their volumes: %s", name, format.Few(hosts, namedMax)))
		safer = append(safer, "First log the hosts in at another portal (ashlar gateway list)")
	}
	if len(effects) == 0 {
		return nil
	}
	return apierr.Unconfirmed("%s", strings.Join(append(effects, safer...), ". "))
}

// poolsNeedingVote returns the pools with two replicas, if too few zones could have an etcd voter without a machine.
func poolsNeedingVote(p *clusterview.View, m *metav1.Machine) (pools []string) {
	zones := map[string]bool{}
	for _, o := range p.Machines() {
		mayVote := slices.Contains(o.GetRoles(), string(trust.Metaserver)) && !o.GetLeaving()
		if mayVote && o.GetSupervised() && o.GetId() != m.GetId() && o.GetZone() != "" {
			zones[o.GetZone()] = true
		}
	}
	for _, pool := range p.Cluster.Pools {
		if pool.HasTwoReplicas() && len(zones) < etcdZones {
			pools = append(pools, pool.Name)
		}
	}
	return pools
}

// lostReplicas describes, for each pool, the replicas on the working disks of a machine.
func lostReplicas(p *clusterview.View, m *metav1.Machine) (effects []string) {
	for _, pool := range p.Pools() {
		var replicas uint32
		otherZones := map[string]bool{}
		for _, c := range p.Cluster.Chunkservers {
			switch {
			case c.Pool != pool.GetName() || !c.Up || c.DiskError != "":
			case p.MachineOf(c.ID).GetId() == m.GetId():
				replicas += clusterview.Chunkserver(c).GetCopysets()
			default:
				otherZones[c.Zone] = true
			}
		}
		if replicas == 0 {
			continue
		}
		until := "until they are rebuilt on other machines"
		if len(otherZones) < int(pool.GetReplicas()) {
			until = "and no other machine can take them"
		}
		effects = append(effects, fmt.Sprintf("The pool %s loses the replicas on %s, %s", pool.GetName(), m.GetName(), until))
	}
	return effects
}

// hostsOnlyAt returns the hosts that reach some target only through the gateways of a machine.
func hostsOnlyAt(p *clusterview.View, m *metav1.Machine) (hosts []string) {
	var ids []uint64
	var gateways []string
	for _, g := range p.Cluster.Gateways {
		if g.Up && g.Machine == m.GetId() {
			ids = append(ids, g.ID)
			gateways = append(gateways, g.Name)
		}
	}
	for _, l := range p.LostPaths(ids...) {
		if l.GetLast() && slices.Contains(gateways, l.GetGateway()) {
			hosts = append(hosts, l.GetInitiator())
		}
	}
	return slices.Compact(hosts)
}
