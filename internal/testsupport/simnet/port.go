package simnet

import (
	"net/netip"
	"slices"
)

// Port is the switch port of an IP address. All traffic with other addresses passes it. A new port is up, and has no limit.
type Port struct {
	network *Network
	// The network's mutex guards these.
	down    bool
	in, out queue
}

// Port returns the port of an IP address.
func (n *Network) Port(ip string) *Port {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.portLocked(netip.MustParseAddr(ip))
}

func (n *Network) portLocked(ip netip.Addr) *Port {
	if n.ports[ip] == nil {
		n.ports[ip] = &Port{network: n}
	}
	return n.ports[ip]
}

// Port returns the port of the node's address.
func (node *Node) Port() *Port { return node.port }

// SetRate limits each direction, and gives it a queue of 20 ms that drops what does not fit. Connections share the rate
// as TCP does. 0 removes the limit. Heal leaves it.
func (p *Port) SetRate(rate Rate) {
	p.network.change(func() { p.in.rate, p.out.rate = rate, rate })
}

// SetDown drops all packets, or passes them again. As after any Fault, a connection resumes only with its next retransmission.
func (p *Port) SetDown(down bool) { p.network.change(func() { p.down = down }) }

// Bytes returns what the port's address has sent and received while the port had a rate, without headers and retransmissions.
func (p *Port) Bytes() (sent, received int64) {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	return p.out.bytes, p.in.bytes
}

// route is what the packets from one node to another meet at the moment.
type route struct {
	from, to *Node
	// impairment is nil without a Fault.
	impairment *impairment
	portDown   bool
	queues     []*queue
	// ended means that the test has ended, so that nothing waits.
	ended bool
	// changed is closed when the route may have changed.
	changed <-chan struct{}
}

func (n *Network) route(from, to *Node) route {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := route{from: from, to: to, ended: n.ended, changed: n.changed}
	if n.ended {
		return r
	}
	for _, i := range slices.Backward(n.impairments) {
		if i.link(from, to) || i.link(to, from) {
			r.impairment = i
			if i.fault == Slow {
				r.queues = append(r.queues, i.queues[i.link(from, to)])
			}
			break
		}
	}
	if from.port == to.port {
		return r
	}
	r.portDown = from.port.down || to.port.down
	for _, q := range []*queue{&from.port.out, &to.port.in} {
		if q.rate > 0 {
			r.queues = append(r.queues, q)
		}
	}
	return r
}

// isIdeal reports whether data arrives at once.
func (r route) isIdeal() bool { return r.impairment == nil && !r.portDown && len(r.queues) == 0 }

// losesAcknowledgments reports whether nothing passes in the opposite direction.
func (r route) losesAcknowledgments() bool {
	return r.portDown || r.impairment != nil && r.impairment.isDown(r.to, r.from)
}

// loses decides the fate of one attempt to send a flight.
func (r route) loses(large bool) bool {
	return r.portDown || r.impairment != nil && r.impairment.loses(r.from, r.to, large)
}

// losesHandshake decides the fate of one attempt to connect to an address.
func (node *Node) losesHandshake(to netip.AddrPort) bool {
	n := node.network
	n.mu.Lock()
	owner := n.ownerLocked(to)
	n.mu.Unlock()
	return n.route(node, owner).loses(false) || n.route(owner, node).loses(false)
}
