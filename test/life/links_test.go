package life

import (
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testcluster"
)

// This file has the faults of single links: how they are drawn, and how many of them the cluster has to survive.

// weakLinks is the feature of the seeds with half-broken links, short outages, ports with a rate, and multipath hosts.
const weakLinks = "weak links"

// impair half breaks the network of a machine. The argument selects the links, as in the step "impair". The active
// metaserver is on that machine, on another one, or nowhere.
func (g *generator) impair(m *testcluster.Machine, links string) {
	if g.chance(4) {
		for _, d := range g.working("meta-") {
			g.step("do kill %s", d.Name)
		}
	}
	g.step("do impair %s %s %s", m.Name, pick(g, simnet.Faults...), links)
	g.step("pause %s", pick(g, "5s", "15s", "45s"))
	g.step("impact")
}

// someMachines returns two machines. The first often has a gateway and a metaserver.
func (g *generator) someMachines() (one, other *testcluster.Machine) {
	one = pick(g, slices.Concat(g.cluster.Machines, g.cluster.Machines[:2])...)
	return one, pick(g, those(g.cluster.Machines, func(m *testcluster.Machine) bool { return m != one })...)
}

func (g *generator) impairMachine() {
	m, _ := g.someMachines()
	g.impair(m, pick(g, "", "port"))
}

func (g *generator) impairPair() {
	m, other := g.someMachines()
	g.impair(m, other.Name)
}

// outage takes the port of one machine down for a moment, or all ports. That excuses no alarm and no failed command.
func (g *generator) outage() {
	var names []string
	for _, m := range some(g, pick(g, 1, len(g.cluster.Machines)), g.cluster.Machines) {
		names = append(names, m.Name)
	}
	g.step("do outage %s %s", pick(g, "500ms", "1.5s", "2.3s", "3s"), strings.Join(names, " "))
	g.step("pause %s", pick(g, "1s", "10s"))
}

// link is a faulty link between two daemons that may both work.
type link struct{ from, to *testcluster.Daemon }

// followImpair takes a machine with half-broken links for a partitioned one, which is the most that it may cost.
func (t *truth) followImpair(args []string) {
	near := t.daemonsOn(args[0])
	if len(args) > 2 && args[2] != "port" {
		for _, a := range near {
			for _, b := range t.daemonsOn(args[2]) {
				t.cut(a, b)
			}
		}
		return
	}
	t.halfBroken = true
	t.losesPackets = t.losesPackets || simnet.Fault(args[1]) == simnet.Loss
	for _, d := range near {
		t.isolate(d.Name)
		if len(args) > 2 && isGateway(d) {
			t.hostsCut = true
			t.breaksPort = true
			t.unreachable[d.Name] = true
		}
	}
}

func (t *truth) daemonsOn(machine string) []*testcluster.Daemon {
	return those(t.world.Daemons(), func(d *testcluster.Daemon) bool { return d.Machine.Name == machine })
}

func isGateway(d *testcluster.Daemon) bool { return strings.HasPrefix(d.Name, "gateway-") }

func (t *truth) isolate(name string) {
	t.cutOff[name] = true
	t.isolated[name] = true
}

func (t *truth) cut(a, b *testcluster.Daemon) {
	t.cutOff[a.Name] = true
	t.cutOff[b.Name] = true
	t.links[link{a, b}] = true
	t.links[link{b, a}] = true
}

// hasDataLinkFault reports whether a chunkserver has a faulty link to another one, or to a gateway.
func (t *truth) hasDataLinkFault() bool {
	for l := range t.links {
		if t.chunkserver(l.to.Name) != nil && (t.chunkserver(l.from.Name) != nil || isGateway(l.from)) {
			return true
		}
	}
	return false
}

// linkFaults returns the number of failed zones that the faulty links to some chunkservers are worth. A link between two of
// them costs one. So does that of a gateway, unless a relay is sure to replace it.
func (t *truth) linkFaults(present []*testcluster.Chunkserver) int {
	between := map[[2]string]bool{}
	for _, a := range present {
		for _, b := range present {
			if t.links[link{a.Daemon, b.Daemon}] && t.zoneOf(a) <= t.zoneOf(b) {
				between[[2]string{t.zoneOf(a), t.zoneOf(b)}] = true
			}
		}
	}
	most := 0
	for _, g := range t.world.Gateways {
		unreached := map[string]bool{}
		for _, s := range those(present, func(s *testcluster.Chunkserver) bool { return t.links[link{g.Daemon, s.Daemon}] }) {
			unreached[t.zoneOf(s)] = true
		}
		most = max(most, len(unreached)-t.tolerated())
	}
	return len(between) + most
}
