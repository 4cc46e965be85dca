package testcluster

import (
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// The faults in this file last until Cluster.Heal. They do not affect the administrator, or the traffic within a machine.

// Impair gives a fault to the machine's links to all other machines, and to etcd. Hosts still reach its gateways.
func (m *Machine) Impair(f simnet.Fault) { m.cluster.impair(m.toMachines, f) }

// ImpairPort is like Impair, but also affects the hosts at the machine's gateways, as a fault of its only switch port does.
func (m *Machine) ImpairPort(f simnet.Fault) {
	gateways := map[*simnet.Node]bool{}
	for _, d := range m.Daemons {
		gateways[d.Node] = d.role == trust.Gateway
	}
	m.cluster.impair(func(from, to *simnet.Node) bool { return m.toMachines(from, to) || gateways[from] && to.IsTest() }, f)
}

// ImpairLink gives a fault to the link between two machines. Both still reach etcd.
func (m *Machine) ImpairLink(other *Machine, f simnet.Fault) {
	m.cluster.impair(func(from, to *simnet.Node) bool { return m.has(from) && other.has(to) }, f)
}

// ImpairHosts gives a fault to the link between the gateway and its hosts.
func (g *Gateway) ImpairHosts(f simnet.Fault) {
	g.cluster.impair(func(from, to *simnet.Node) bool { return from == g.Node && to.IsTest() }, f)
}

func (c *Cluster) impair(link simnet.Link, f simnet.Fault) {
	simnet.Current().Impair(link, f, c.cfg.Seed)
}

func (m *Machine) has(node *simnet.Node) bool { return node.IP().String() == m.IP }

func (m *Machine) toMachines(from, to *simnet.Node) bool {
	return m.has(from) && !m.has(to) && !to.IsTest()
}
