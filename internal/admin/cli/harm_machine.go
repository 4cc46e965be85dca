package cli

import (
	"context"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/internal/machine/setup"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// removeMachineHarm returns the harm of removing a machine. A drained one does harm only if a host has no other path, or a pool
// with two replicas needs its etcd member. One that is down does only the latter.
func removeMachineHarm(ctx context.Context, inv *invocation, args []string) (harm, error) {
	m, err := findMachine(ctx, inv, args[0])
	if m == nil || m.GetId() == inv.Identity.Machine().ID {
		return harm{}, err
	}
	name := m.GetName()
	h := harm{Answer: name}
	pools := inv.poolsNeedingVote(ctx, m)
	witness := len(pools) > 0 && slices.Equal(m.GetRoles(), []string{string(trust.Metaserver)})
	if len(pools) > 0 {
		h.Effects = append(h.Effects, fmt.Sprintf("without %s, etcd has voters in fewer than three zones. Until another machine has joined, "+
			"the failure of one machine can stop I/O in these pools with two replicas: %s.", name, format.List(pools)))
		token := "ashlar machine token"
		if witness {
			token += " --roles metaserver"
		}
		h.Safer = append(h.Safer, "If you can, first add a machine with the role metaserver: "+inv.commandLine(token))
	}
	if slices.Contains([]string{apistate.MachineDown, apistate.MachineIdle, apistate.MachineLeaving}, m.GetState()) {
		return h, nil
	}
	if !m.GetDrain().GetDone() {
		state := "is running"
		if m.GetState() == apistate.MachineUnknown {
			state = "may be running"
		}
		h.Effects = append(h.Effects, fmt.Sprintf("%s %s. The removal stops its daemons and revokes its certificate.", name, state))
		h.Effects = append(h.Effects, inv.lostReplicas(ctx, m)...)
		if !witness {
			h.Safer = append(h.Safer, "To keep all replicas, first move them away: "+inv.commandLine("ashlar machine drain "+action.Quote(name)+" --wait"))
		}
		h.Safer = append(h.Safer, "For a reboot or a repair, use instead: "+inv.commandLine("ashlar machine maintenance "+action.Quote(name)+" on"))
	}
	if hosts := inv.hostsOnlyAt(ctx, m); len(hosts) > 0 {
		h.Effects = append(h.Effects, fmt.Sprintf("these hosts are logged in only at %s, and lose their volumes: %s", name, format.Few(hosts, hostsShown)))
		h.Safer = append(h.Safer, "First log the hosts in at another portal, which this lists: "+inv.commandLine("ashlar gateway list"))
	}
	return h, nil
}

// etcdZones is the number of zones in which a pool with two replicas needs etcd voters.
const etcdZones = 3

// poolsNeedingVote returns the pools with two replicas, if too few zones could have an etcd voter without a machine. It only adds
// to a warning, so it ignores errors.
func (inv *invocation) poolsNeedingVote(ctx context.Context, m *metav1.Machine) (names []string) {
	mayVote := func(o *metav1.Machine) bool {
		return slices.Contains(o.GetRoles(), string(trust.Metaserver)) && !o.GetLeaving()
	}
	if !mayVote(m) {
		return nil
	}
	pools, _ := inv.Admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	for _, p := range pools.GetPools() {
		if p.GetReplicas() == 2 {
			names = append(names, p.GetName())
		}
	}
	if len(names) == 0 {
		return nil
	}

	status, _ := inv.Admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	zones := map[string]bool{}
	for _, o := range status.GetMachines() {
		if mayVote(o) && o.GetSupervised() && o.GetId() != m.GetId() && o.GetZone() != "" {
			zones[o.GetZone()] = true
		}
	}
	member := slices.ContainsFunc(status.GetEtcd(), func(e *metav1.EtcdMember) bool { return e.GetMachineName() == m.GetName() })
	if !member || len(zones) >= etcdZones {
		return nil
	}
	return names
}

// lostReplicas describes, for each pool, the replicas on the working disks of a machine. It only adds to a warning, so it
// ignores errors.
func (inv *invocation) lostReplicas(ctx context.Context, m *metav1.Machine) (effects []string) {
	pools, _ := inv.Admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	chunkservers, _ := inv.Admin.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	for _, p := range pools.GetPools() {
		var replicas uint32
		otherZones := map[string]bool{}
		for _, c := range chunkservers.GetChunkservers() {
			switch {
			case c.GetPool() != p.GetName() || setup.IsDown(c) || c.GetDiskError() != "":
			case slices.ContainsFunc(m.GetDisks(), func(d *metav1.MachineDisk) bool { return d.GetChunkserver() == c.GetId() }):
				replicas += c.GetCopysets()
			default:
				otherZones[c.GetZone()] = true
			}
		}
		if replicas == 0 {
			continue
		}
		until := "until they are rebuilt on other machines"
		if len(otherZones) < int(p.GetReplicas()) {
			until = "and no other machine can take them"
		}
		effects = append(effects, fmt.Sprintf("the pool %s loses the replicas on %s, %s.", p.GetName(), m.GetName(), until))
	}
	return effects
}

// hostsOnlyAt returns the hosts that reach some target only through the gateways of a machine. It ignores errors, because
// the metaserver checks that too.
func (inv *invocation) hostsOnlyAt(ctx context.Context, m *metav1.Machine) (hosts []string) {
	var gateways []string
	for _, d := range m.GetKnownDaemons() {
		if d.GetRole() == string(trust.Gateway) {
			gateways = append(gateways, d.GetName())
		}
	}
	r, _ := inv.Admin.ListSessions(ctx, &metav1.ListSessionsRequest{})
	type login struct{ initiator, target string }
	elsewhere := map[login]bool{}
	for _, s := range r.GetSessions() {
		if !slices.Contains(gateways, s.GetGateway()) {
			elsewhere[login{s.GetInitiator(), s.GetTarget()}] = true
		}
	}
	for _, s := range r.GetSessions() {
		if s.GetTarget() != "" && !elsewhere[login{s.GetInitiator(), s.GetTarget()}] {
			hosts = append(hosts, s.GetInitiator())
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}
