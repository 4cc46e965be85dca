package simnet

import (
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// Fault is a way in which a link is half broken.
type Fault string

// These are the faults. TCP sends a lost packet again after 200 ms, and doubles that time with further losses. That
// timer also runs on after Heal.
const (
	// LargePackets loses the packets above an MTU of 1500. One direction of a connection stalls at its first write of more
	// than 1,448 bytes. New connections, smaller writes before that one, and resets pass.
	LargePackets Fault = "large-packets"
	// LargePacketsIn is LargePackets only towards the link's first end.
	LargePacketsIn Fault = "large-packets-in"
	// RaisedMTU is LargePackets for the connections that open later. The others keep their packet size.
	RaisedMTU Fault = "raised-mtu"
	// NoSend loses all packets from the link's first end. The other end gets no acknowledgments, so each of its
	// connections delivers one more flight of data, and a reset. No new connection opens.
	NoSend Fault = "no-send"
	// NoReceive is NoSend in the other direction.
	NoReceive Fault = "no-receive"
	// Down loses all packets.
	Down Fault = "down"
	// Loss loses 30% of all flights. A connection carries about 40 kB/s, and sometimes stalls for many seconds.
	Loss Fault = "loss"
	// Slow limits each direction to 10 Mbit/s, which all connections share.
	Slow Fault = "slow"
	// FlapFast, Flap and FlapSlow take the link down and up alternately: see flapping.
	FlapFast Fault = "flap-fast"
	Flap     Fault = "flap"
	FlapSlow Fault = "flap-slow"
)

// Faults lists the faults that every kind of link is tested with.
var Faults = []Fault{LargePackets, NoSend, NoReceive, Loss, Slow, FlapFast, Flap, FlapSlow}

// flapping has the times for which a link is down, and then up.
var flapping = map[Fault]struct{ down, up time.Duration }{
	FlapFast: {700 * time.Millisecond, time.Second},
	Flap:     {3 * time.Second, 4 * time.Second},
	FlapSlow: {8 * time.Second, 15 * time.Second},
}

const (
	// segmentMax is the data in a packet of 1,500 bytes.
	segmentMax = 1448
	lossRate   = 0.3
	slowRate   = 10 * Mbit
)

// Link reports whether a packet goes from the first end of a link to its second. An end can have many nodes.
type Link func(from, to *Node) bool

// impairment is a fault of one link.
type impairment struct {
	fault Fault
	link  Link
	began time.Time
	// queues has the directions of a slow link, by the result of link.
	queues map[bool]*queue

	mu  sync.Mutex
	rng *rand.Rand
}

// Impair gives both directions of a link a fault, until Heal. The seed selects the losses. Where links overlap, the
// latest fault applies.
func (n *Network) Impair(link Link, fault Fault, seed uint64) {
	i := &impairment{fault: fault, link: link, began: time.Now(), rng: rand.New(rand.NewPCG(seed, 0))}
	i.queues = map[bool]*queue{false: {rate: slowRate}, true: {rate: slowRate}}
	n.change(func() { n.impairments = append(n.impairments, i) })
}

// IP returns the node's address.
func (node *Node) IP() netip.Addr { return node.ip }

// isDown reports whether one direction passes nothing at the moment.
func (i *impairment) isDown(from, to *Node) bool {
	if times, ok := flapping[i.fault]; ok {
		return time.Since(i.began)%(times.down+times.up) < times.down
	}
	return i.fault == Down || i.fault == NoSend && i.link(from, to) || i.fault == NoReceive && i.link(to, from)
}

// loses decides the fate of one attempt to send a flight.
func (i *impairment) loses(from, to *Node, large bool) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	limited := i.fault == LargePackets || i.fault == RaisedMTU || i.fault == LargePacketsIn && i.link(to, from)
	return i.isDown(from, to) || limited && large || i.fault == Loss && i.rng.Float64() < lossRate
}
