package testcluster

import (
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
)

// This file has what happens to a healthy network: ports have a rate, and are sometimes down for a moment.

// firstHostAddress is the last byte of the first address from NewHostNode.
const firstHostAddress = 200

// Port returns the machine's switch port. It carries all its traffic: with other machines, etcd, hosts and the administrator.
func (m *Machine) Port() *simnet.Port { return simnet.Current().Port(m.IP) }

// Ports returns the ports of all machines.
func (c *Cluster) Ports() (ports []*simnet.Port) {
	for _, m := range c.Machines {
		ports = append(ports, m.Port())
	}
	return ports
}

// SetRate limits the ports of all machines that exist now.
func (c *Cluster) SetRate(rate simnet.Rate) {
	for _, p := range c.Ports() {
		p.SetRate(rate)
	}
}

// BytesSent returns what all machines have sent while their ports had a rate.
func (c *Cluster) BytesSent() (sum int64) {
	for _, p := range c.Ports() {
		sent, _ := p.Bytes()
		sum += sent
	}
	return sum
}

// NewHostNode returns a node with a port of its own, for NewMultipathOn. Other connections belong to it if they are
// dialed with its Context.
func (c *Cluster) NewHostNode() *simnet.Node {
	c.hostNodes++
	return simnet.Current().NewHost(fmt.Sprintf("10.0.%d.%d", c.cfg.Site, firstHostAddress+c.hostNodes-1))
}

// Outage takes ports down together, and returns when they are up again.
func Outage(lasts time.Duration, ports ...*simnet.Port) {
	for _, p := range ports {
		p.SetDown(true)
	}
	time.Sleep(lasts)
	for _, p := range ports {
		p.SetDown(false)
	}
}

// Pause stops a daemon's or a host's traffic as simnet.Node.SetPaused does, and returns when it continues.
func Pause(lasts time.Duration, node *simnet.Node) {
	node.SetPaused(true)
	time.Sleep(lasts)
	node.SetPaused(false)
}
