package probe

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
)

const (
	// peersNamed bounds the peers that a text names.
	peersNamed = 5
	// jumboMTU is assumed for the example of a command if no MTU is known.
	jumboMTU = 9000
	// The sizes of the IP and ICMP headers, which ping adds to its payload.
	pingHeadersV4, pingHeadersV6 = 28, 48
	// packetMax is the limit of IPv4. Loopback has a larger MTU.
	packetMax = 65535
)

// Fault is a fault of the network between one machine and some others. It has the texts that describe it.
type Fault struct {
	// Outcome is that of a probe from Machine to the first peer. Its result is Silent, SmallOnly or Slow.
	Outcome
	Machine string
	Peers   []string
	// Address is the first peer's HOST:PORT. If it is empty, the texts have no address.
	Address string
}

// Title names the fault. It begins with a small letter, and has no full stop.
func (f *Fault) Title() string {
	peers := format.Few(f.Peers, peersNamed)
	switch {
	case f.Result == SmallOnly:
		return fmt.Sprintf("large packets do not pass between %s and %s", f.Machine, peers)
	case f.Result == Slow:
		return fmt.Sprintf("the network between %s and %s is slow or loses packets", f.Machine, peers)
	case len(f.Peers) == 1:
		return fmt.Sprintf("machines %s and %s cannot reach each other", f.Machine, peers)
	}
	return fmt.Sprintf("machine %s cannot reach %s", f.Machine, peers)
}

// Evidence says in complete sentences what the probes have found.
func (f *Fault) Evidence() string {
	switch f.Result {
	case SmallOnly:
		return "The machines are running, and small packets pass." + f.mtus()
	case Slow:
		return "The machines are running, but messages between them are late, or pass only part of the time."
	}
	return "The machines are running, but connections between them get no response."
}

func (f *Fault) mtus() string {
	switch {
	case f.MTU == 0:
		return ""
	case f.PeerMTU == 0:
		return fmt.Sprintf(" The MTU is %d on %s.", f.MTU, f.Machine)
	}
	return fmt.Sprintf(" The MTU is %d on %s, and %d on %s.", f.MTU, f.Machine, f.PeerMTU, f.Peers[0])
}

// Remedy says in complete sentences what to repair, and how to check it.
func (f *Fault) Remedy() string {
	host, port, _ := net.SplitHostPort(f.Address)
	target := cmp.Or(host, "ADDRESS")
	where := "on " + f.Machine
	if host == "" {
		where += ", with the address of " + f.Peers[0]
	}
	switch f.Result {
	case SmallOnly:
		return fmt.Sprintf("Raise the MTU of the switch ports between these machines, or lower that of their interfaces (ip link shows it). "+
			"To check the link, run ping -c 3 -M do -s %d %s %s.", f.payload(host), target, where)
	case Slow:
		return fmt.Sprintf("Check the cables, switch ports and interfaces between these machines for errors, a low speed or too much traffic "+
			"(ip -s link shows errors). To check the link, run ping -c 100 -i 0.2 -s 1400 %s %s.", target, where)
	}
	return fmt.Sprintf("Check the cables, switch ports and routes between these machines. To check the link, run ping -c 3 %s %s. "+
		"If ping gets responses, a firewall drops the connections, for example to port %s.", target, where, port)
}

// payload returns the size for ping that fills the largest packet between the machines.
func (f *Fault) payload(host string) int {
	own := cmp.Or(f.MTU, f.PeerMTU, jumboMTU)
	mtu := min(own, cmp.Or(f.PeerMTU, own), packetMax)
	if strings.Contains(host, ":") {
		return mtu - pingHeadersV6
	}
	return mtu - pingHeadersV4
}
