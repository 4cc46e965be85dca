package simnet

import (
	"cmp"
	"context"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// firstFreePort is the first port that the network chooses itself.
const firstFreePort = 32768

var loopback = netip.MustParseAddr("127.0.0.1")

// Network is the simulated network of one test. Connections that belong to no Node are the test's own, and come from
// 127.0.0.1 unless their dialer has a local address.
type Network struct {
	test *Node

	mu          sync.Mutex
	listeners   map[netip.AddrPort]*listener
	owners      map[netip.AddrPort]*Node
	conns       map[*conn]struct{}
	cuts        map[[2]*Node]bool
	delays      map[[2]*Node]time.Duration
	impairments []*impairment
	ports       map[netip.Addr]*Port
	lastPort    uint16
	ended       bool
	// changed is closed and replaced when a link or a node changes.
	changed chan struct{}
}

// Node is a process in the network, which can be killed or cut off.
type Node struct {
	network *Network
	ip      netip.Addr
	port    *Port
	host    bool
	// The network's mutex guards these.
	killed, isolated, unplugged, paused bool
}

func newNetwork() *Network {
	n := &Network{
		listeners: map[netip.AddrPort]*listener{},
		owners:    map[netip.AddrPort]*Node{},
		conns:     map[*conn]struct{}{},
		cuts:      map[[2]*Node]bool{},
		delays:    map[[2]*Node]time.Duration{},
		ports:     map[netip.Addr]*Port{},
		lastPort:  firstFreePort - 1,
		changed:   make(chan struct{}),
	}
	n.test = n.NewHost(loopback.String())
	return n
}

// NewNode adds a process at an IP address. It owns whatever listens on the given ports, and the connections of its Dial.
func (n *Network) NewNode(ip string, ports ...uint16) *Node {
	node := &Node{network: n, ip: netip.MustParseAddr(ip)}
	n.mu.Lock()
	defer n.mu.Unlock()
	node.port = n.portLocked(node.ip)
	for _, port := range ports {
		n.owners[netip.AddrPortFrom(node.ip, port)] = node
	}
	return node
}

// Cut drops all packets between two nodes. Their connections stall, and continue immediately after Heal, which TCP would
// not. So a test that measures a pause uses Impair or Port.SetDown.
func (n *Network) Cut(a, b *Node) {
	n.change(func() {
		n.cuts[[2]*Node{a, b}] = true
		n.cuts[[2]*Node{b, a}] = true
	})
}

// Delay makes the packets between two nodes late: a reader that has to wait for them waits that much longer.
func (n *Network) Delay(a, b *Node, d time.Duration) {
	n.change(func() {
		n.delays[[2]*Node{a, b}] = d
		n.delays[[2]*Node{b, a}] = d
	})
}

func (n *Network) delay(a, b *Node) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.delays[[2]*Node{a, b}]
}

// Firewall drops the packets of the connections that one node opens to another. Those in the other direction work.
func (n *Network) Firewall(from, to *Node) {
	n.change(func() { n.cuts[[2]*Node{from, to}] = true })
}

// FirewallTest is Firewall for the connections that belong to no node.
func (n *Network) FirewallTest(to *Node) { n.Firewall(n.test, to) }

// SetUnplugged takes the link from the addresses at which the node listens, or restores it. The connections that the node
// opens itself use another interface.
func (node *Node) SetUnplugged(unplugged bool) {
	node.network.change(func() { node.unplugged = unplugged })
}

// Links implements network.Network. All nodes see the addresses of all listeners.
func (n *Network) Links() (map[netip.Addr]network.Link, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	links := map[netip.Addr]network.Link{}
	for at := range n.listeners {
		links[at.Addr()] = network.Link{Up: true}
	}
	for at, node := range n.owners {
		if node.unplugged {
			links[at.Addr()] = network.Link{Interface: "eth1"}
		}
	}
	return links, nil
}

// Heal undoes Cut, Delay, Firewall, Impair and Port.SetDown for all nodes.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.cuts)
		clear(n.delays)
		n.impairments = nil
		for _, p := range n.ports {
			p.down = false
		}
	})
}

// SetIsolated drops all packets from and to the node, or delivers them again.
func (node *Node) SetIsolated(isolated bool) {
	node.network.change(func() { node.isolated = isolated })
}

// SetPaused stops the node's reads, writes and dials, or lets them continue. Its system still accepts connections and
// acknowledges data, as for a process that gets no CPU time. Unlike those of such a process, its timers keep running.
func (node *Node) SetPaused(paused bool) { node.network.change(func() { node.paused = paused }) }

// awaitRunning returns when the node is not paused.
func (node *Node) awaitRunning() {
	n := node.network
	for {
		n.mu.Lock()
		paused, changed := node.paused && !node.killed && !n.ended, n.changed
		n.mu.Unlock()
		if !paused {
			return
		}
		<-changed
	}
}

// Kill closes the node's connections, and refuses new ones in both directions until Revive. Others notice at once,
// unless the node is cut off.
func (node *Node) Kill() {
	n := node.network
	n.change(func() { node.killed = true })
	for _, c := range n.openConns() {
		if c.node == node {
			_ = c.Close() // it may be closed already
		}
	}
}

// Revive undoes Kill.
func (node *Node) Revive() { node.network.change(func() { node.killed = false }) }

func (n *Network) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

// blocked returns nil if the connections from a to b pass packets, and otherwise a channel that is closed when that may change.
func (n *Network) blocked(a, b *Node) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.blockedLocked(a, b)
}

func (n *Network) blockedLocked(a, b *Node) <-chan struct{} {
	if a == b || n.ended {
		return nil
	}
	if a.isolated || b.isolated || b.unplugged || n.cuts[[2]*Node{a, b}] || a.host && n.cuts[[2]*Node{n.test, b}] {
		return n.changed
	}
	return nil
}

func (n *Network) openConns() []*conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.conns))
}

// closeAll releases the sockets that a test has left open.
func (n *Network) closeAll() {
	n.change(func() { n.ended = true })
	for _, c := range n.openConns() {
		_ = c.Close() // it may be closed already
	}
}

// parse converts HOST:PORT. The only names are "localhost" and the empty one.
func parse(op, address string) (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, &net.OpError{Op: op, Net: "tcp", Err: err}
	}
	switch host {
	case "localhost":
		host = loopback.String()
	case "":
		host = netip.IPv4Unspecified().String()
	}
	parsed, err := netip.ParseAddrPort(net.JoinHostPort(host, port))
	if err != nil {
		return parsed, &net.OpError{Op: op, Net: "tcp", Err: &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}}
	}
	return parsed, nil
}

func opError(op string, address netip.AddrPort, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(address), Err: err}
}

func (n *Network) freePortLocked() uint16 {
	n.lastPort = max(n.lastPort+1, firstFreePort)
	return n.lastPort
}

// Listen implements network.Network.
func (n *Network) Listen(address string) (network.Listener, error) {
	at, err := parse("listen", address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if at.Port() == 0 {
		at = netip.AddrPortFrom(at.Addr(), n.freePortLocked())
	}
	if n.listeners[at] != nil {
		return nil, opError("listen", at, os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	l := newListener(n, at)
	n.listeners[at] = l
	return l, nil
}

// Dial implements network.Network.
func (n *Network) Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	return n.nodeOf(ctx).Dial(ctx, d, address)
}

// Dial opens a connection that belongs to the node.
func (node *Node) Dial(ctx context.Context, d *net.Dialer, address string) (net.Conn, error) {
	to, err := parse("dial", address)
	if err != nil {
		return nil, err
	}
	from := node.ip
	if local, ok := d.LocalAddr.(*net.TCPAddr); ok && local.IP != nil {
		from = local.AddrPort().Addr().Unmap()
	}
	var timeout <-chan time.Time
	if d.Timeout > 0 {
		timeout = time.After(d.Timeout)
	}
	node.awaitRunning()
	for backoff := handshakeMin; ctx.Err() == nil; {
		var retry <-chan time.Time
		var changed <-chan struct{}
		if node.losesHandshake(to) {
			retry = time.After(backoff)
			backoff = min(2*backoff, retransmitMax)
		} else {
			c, blocked, err := node.connect(from, to)
			if blocked == nil {
				return c, err
			}
			changed = blocked
		}
		select {
		case <-retry:
		case <-changed:
		case <-ctx.Done():
		case <-timeout:
			return nil, opError("dial", to, os.ErrDeadlineExceeded)
		}
	}
	return nil, opError("dial", to, ctx.Err())
}

func (n *Network) ownerLocked(address netip.AddrPort) *Node { return cmp.Or(n.owners[address], n.test) }

func socketPair() ([2]int, error) {
	return syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
}

// connect makes one attempt. If the link is cut, it returns only the channel of blocked.
func (node *Node) connect(from netip.Addr, to netip.AddrPort) (net.Conn, <-chan struct{}, error) {
	n := node.network
	n.mu.Lock()
	defer n.mu.Unlock()
	refused := opError("dial", to, os.NewSyscallError("connect", syscall.ECONNREFUSED))
	if node.killed {
		return nil, nil, refused
	}
	owner := n.ownerLocked(to)
	if blocked := n.blockedLocked(node, owner); blocked != nil {
		return nil, blocked, nil
	}
	l := n.listeners[to]
	if l == nil {
		l = n.listeners[netip.AddrPortFrom(netip.IPv4Unspecified(), to.Port())]
	}
	if l == nil || owner.killed || len(l.backlog) == cap(l.backlog) {
		return nil, nil, refused
	}
	fds, err := socketPair()
	if err != nil {
		return nil, nil, opError("dial", to, os.NewSyscallError("socketpair", err))
	}
	near := newConn(node, fds[0], netip.AddrPortFrom(from, n.freePortLocked()))
	far := newConn(owner, fds[1], to)
	near.dialed = true
	near.peer = far
	far.peer = near
	n.conns[near] = struct{}{}
	n.conns[far] = struct{}{}
	l.backlog <- far
	return near, nil, nil
}
