package health

import (
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/probe"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/alarm"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

// faultyLinks has the evidence about each faulty link, by the names of its two machines. Both orders have an entry.
type faultyLinks map[string]map[string]probe.Outcome

// add records a fault, unless the link has one that passes more. A lossy link also has probes that get no response.
func (f faultyLinks) add(from, to *metav1.Machine, o probe.Outcome) {
	a, b := from.GetName(), to.GetName()
	if from == nil || to == nil || a == b {
		return
	}
	if old, known := f[a][b]; known && probe.Compare(old.Result, o.Result) >= 0 {
		return
	}
	for _, name := range []string{a, b} {
		if f[name] == nil {
			f[name] = map[string]probe.Outcome{}
		}
	}
	f[a][b] = o
	f[b][a] = probe.Outcome{Result: o.Result, MTU: o.PeerMTU, PeerMTU: o.MTU}
}

// takeWorst removes the links of the machine that has most, and returns them as one fault. It returns nil if none is left.
func (f faultyLinks) takeWorst() *probe.Fault {
	worst := ""
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if len(f[name]) > len(f[worst]) {
			worst = name
		}
	}
	links := f[worst]
	if len(links) == 0 {
		return nil
	}
	peers := slices.Sorted(maps.Keys(links))
	slices.SortStableFunc(peers, func(a, b string) int { return probe.Compare(links[b].Result, links[a].Result) })
	delete(f, worst)
	for _, peer := range peers {
		delete(f[peer], worst)
	}
	return &probe.Fault{Outcome: links[peers[0]], Machine: worst, Peers: peers}
}

// networkProblems raises one alarm for each machine or link whose network is faulty.
func (p *problems) networkProblems() {
	links := faultyLinks{}
	for _, f := range p.m.LinkFaults {
		links.add(p.MachineByID(f.From), p.MachineByID(f.To), f.Outcome)
	}
	// A probe is too small to notice a link that is slow only under load.
	for _, pair := range p.Cluster.Links.Pairs {
		from, to := p.machineOfDaemon(pair.From), p.MachineOf(pair.To)
		if _, probed := links[from.GetName()][to.GetName()]; !probed && pair.Cause == stream.TooSlow && from.GetSupervised() && to.GetSupervised() {
			links.add(from, to, probe.Outcome{Result: probe.Slow})
		}
	}
	for fault := links.takeWorst(); fault != nil; fault = links.takeWorst() {
		fault.Address = probedAddress(p.machineNamed(fault.Peers[0]))
		p.network = append(p.network, fault)
		p.raise(alarm.NetworkFault, alarm.With{"machine": fault.Machine, "fault": capital(fault.Title()), "evidence": fault.Evidence()})
		p.advise(action.Remedy{action.Words(fault.Remedy())})
		p.about("machine", fault.Peers...)
	}
}

// probedAddress returns the address of a machine's metaserver or else its first chunkserver, or "".
func probedAddress(m *metav1.Machine) string {
	for _, d := range m.GetKnownDaemons() {
		if d.GetRole() == clusterview.RoleMetaserver || d.GetRole() == clusterview.RoleChunkserver {
			return d.GetAddress()
		}
	}
	return ""
}

// machineOfDaemon returns the machine of a chunkserver or a gateway, or nil.
func (p *cluster) machineOfDaemon(d placement.Daemon) *metav1.Machine {
	if d.Gateway == 0 {
		return p.MachineOf(d.Chunkserver)
	}
	for _, g := range p.Cluster.Gateways {
		if g.ID == d.Gateway {
			return p.MachineByID(g.Machine)
		}
	}
	return nil
}
