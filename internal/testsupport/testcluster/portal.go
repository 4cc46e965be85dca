package testcluster

import "github.com/ashlar-storage/ashlar/internal/testsupport/simnet"

// Unplug takes the link from the gateway's portal, until Cluster.Heal. The gateway still reaches the other daemons.
func (g *Gateway) Unplug() { g.Node.SetUnplugged(true) }

// CutHosts drops all packets between the hosts and the gateway, until Cluster.Heal. Its portal keeps its link.
func (g *Gateway) CutHosts() { simnet.Current().FirewallTest(g.Node) }
