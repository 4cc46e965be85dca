package setup

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// portalsShown limits the portals that a warning names.
const portalsShown = 4

// joinHostNetworks gives a joining machine without --portal its portals in the networks of the cluster's portals.
func (r *run) joinHostNetworks(p *plan) {
	cfg := p.cfg
	if len(r.Portals) > 0 || len(cfg.Portals) > 0 || !cfg.Has(trust.Gateway) || !announced(cfg) {
		return
	}
	standard := portals(cfg)
	chosen, unmatched := matchPortals(p.cluster.GetPortals(), p.cluster.GetDaemons(), cfg.Address, ownSubnets())
	if len(chosen) > 0 && !slices.Equal(chosen, standard) {
		cfg.Portals = chosen
		r.Note("Serving hosts at %s, in the network of the other portals. --portal overrides that.", strings.Join(chosen, ", "))
	}
	if len(unmatched) > 0 {
		r.warn(fmt.Sprintf("this machine has no address in the network of the portals %s, so their hosts may not reach it at %s. "+
			"To change that, give it an address there, and run ashlar setup with a --portal IP for each network",
			format.Few(unmatched, portalsShown), strings.Join(portals(cfg), ", ")))
	}
}

// matchPortals returns a portal of this machine for each network of the existing portals, and the existing portals in
// whose network it has no address. own are its addresses with their subnets, and address is the one for the cluster. A
// portal at the address of one of the daemons is in the cluster's network, even if that is routed.
func matchPortals(existing, daemons []string, address string, own []netip.Prefix) (chosen, unmatched []string) {
	for _, text := range existing {
		portal, err := netip.ParseAddrPort(text)
		if err != nil || !portal.Addr().IsGlobalUnicast() { // a host name or a loopback address tells nothing
			continue
		}
		var inSubnet []string
		for _, a := range own {
			if a.Contains(portal.Addr()) {
				inSubnet = append(inSubnet, a.Addr().String())
			}
		}
		if len(inSubnet) == 0 && hasHost(daemons, portal.Addr().String()) {
			inSubnet = []string{address}
		}
		switch {
		case len(inSubnet) == 0:
			unmatched = append(unmatched, portal.String())
		case slices.ContainsFunc(inSubnet, func(ip string) bool { return hasHost(chosen, ip) }):
		case slices.Contains(inSubnet, address):
			chosen = append(chosen, net.JoinHostPort(address, portalPort))
		default:
			chosen = append(chosen, net.JoinHostPort(inSubnet[0], portalPort))
		}
	}
	slices.Sort(chosen)
	return chosen, unmatched
}

// hasHost reports whether a list of HOST:PORT has the given host.
func hasHost(addresses []string, host string) bool {
	return slices.ContainsFunc(addresses, func(address string) bool { return strings.HasPrefix(address, net.JoinHostPort(host, "")) })
}

// ownSubnets returns the addresses of this machine with their prefix lengths.
func ownSubnets() (own []netip.Prefix) {
	addresses, _ := net.InterfaceAddrs() // without them, the caller warns that no network matches
	for _, a := range addresses {
		prefix, err := netip.ParsePrefix(a.String())
		if err == nil && prefix.Addr().IsGlobalUnicast() {
			own = append(own, prefix)
		}
	}
	return own
}
