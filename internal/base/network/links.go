package network

import (
	"net"
	"net/netip"
)

// Link is the state of the interface that has an IP address.
type Link struct {
	Interface string // set only if Up is false
	Up        bool
}

// Links returns the IP addresses of this machine, without zones, each with the state of its interface.
func Links() (map[netip.Addr]Link, error) { return current().Links() }

// Links implements Network. The kernel derives the state of a bond, a VLAN or a bridge from the interfaces below it.
func (TCP) Links() (map[netip.Addr]Link, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	links := map[netip.Addr]Link{}
	holders := map[netip.Addr]int{} // an address can be on several interfaces
	for _, a := range all {
		links[ipOf(a)] = Link{Up: true}
		holders[ipOf(a)]++
	}
	for _, i := range interfaces {
		if i.Flags&net.FlagRunning != 0 { // each call of Addrs reads all addresses, and a hypervisor has many interfaces
			continue
		}
		own, err := i.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range own {
			holders[ipOf(a)]--
			if holders[ipOf(a)] <= 0 {
				links[ipOf(a)] = Link{Interface: i.Name}
			}
		}
	}
	return links, nil
}

func ipOf(a net.Addr) netip.Addr {
	prefix, _ := netip.ParsePrefix(a.String()) // an interface has only IP networks
	return prefix.Addr().Unmap()
}
