package gateway

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/portal"
	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// linkGrace is how long an address has to be without a link before it is down, so that an outage of 3 s does not count.
const linkGrace = 4 * time.Second

// portalLinks is the state of a gateway's portals. It is never modified, and its zero value has no fault.
type portalLinks struct {
	// down has the portals without a link, each with the name of its interface, or "" if its address has vanished.
	down map[netip.AddrPort]string
	// none means that no portal has a link.
	none bool
}

// has reports whether the portal with a local HOST:PORT has a link.
func (l *portalLinks) has(address string) bool {
	_, down := l.down[parseAddress(address)]
	return !down
}

// carries reports whether the link of a connection works. One from this machine needs none.
func (l *portalLinks) carries(c portal.ConnInfo) bool {
	return l.has(c.Portal) || isLocal(c) && l.down[parseAddress(c.Portal)] != ""
}

// messages returns the portals without a link, sorted.
func (l *portalLinks) messages() (out []*metav1.DownPortal) {
	for _, a := range slices.SortedFunc(maps.Keys(l.down), netip.AddrPort.Compare) {
		out = append(out, &metav1.DownPortal{Address: a.String(), Interface: l.down[a]})
	}
	return out
}

// parseAddress converts the address of a socket, and drops its zone.
func parseAddress(address string) netip.AddrPort {
	a, _ := netip.ParseAddrPort(address) // a socket's address is valid
	return netip.AddrPortFrom(a.Addr().Unmap().WithZone(""), a.Port())
}

// isLocal reports whether a connection comes from this machine.
func isLocal(c portal.ConnInfo) bool {
	return parseAddress(c.Initiator).Addr() == parseAddress(c.Portal).Addr()
}

// linkWatch finds the portals that other machines cannot reach.
type linkWatch struct {
	// announced is false if the gateway serves only its own machine, which needs the address but no link.
	announced bool
	// failed has the time since which each portal's address has been without a link.
	failed map[netip.AddrPort]time.Time
	// used are the addresses of wildcard portals at which hosts have logged in.
	used map[netip.AddrPort]bool
}

// check returns the state of the portals that listen at some addresses. links are the machine's addresses.
func (w *linkWatch) check(listening []string, links map[netip.Addr]network.Link, sessions []portal.SessionInfo) *portalLinks {
	heard := map[netip.AddrPort]time.Time{}
	for i := range sessions {
		for _, c := range sessions[i].Conns {
			at := parseAddress(c.Portal)
			if !isLocal(c) && !c.Overdue && !c.Heard.Before(heard[at]) {
				heard[at] = c.Heard
			}
		}
	}
	portals, spare := w.portals(listening, links, heard)
	out := &portalLinks{down: map[netip.AddrPort]string{}}
	failed := map[netip.AddrPort]time.Time{}
	for a := range portals {
		link, exists := links[a.Addr()]
		if link.Up || a.Addr().IsLoopback() || exists && !w.announced {
			continue
		}
		since, known := w.failed[a]
		if !known {
			since = time.Now()
		}
		failed[a] = since
		// Packets that still arrive outweigh the interface's state: Linux accepts them on any interface.
		if time.Since(since) >= linkGrace && !heard[a].After(since) {
			out.down[a] = link.Interface
		}
	}
	w.failed = failed
	out.none = len(out.down) > 0 && len(out.down) == len(portals) && !spare
	return out
}

// portals returns the addresses to check. A wildcard stands for the addresses of the machine that hosts have used. spare
// reports whether it also has an address with a link that they have not used.
func (w *linkWatch) portals(
	listening []string, links map[netip.Addr]network.Link, inUse map[netip.AddrPort]time.Time,
) (portals map[netip.AddrPort]bool, spare bool) {
	portals = map[netip.AddrPort]bool{}
	used := map[netip.AddrPort]bool{}
	for _, address := range listening {
		listener := parseAddress(address)
		if !listener.Addr().IsUnspecified() {
			portals[listener] = true
			continue
		}
		for ip, link := range links {
			a := netip.AddrPortFrom(ip, listener.Port())
			if _, now := inUse[a]; now || w.used[a] {
				used[a] = true
			}
			spare = spare || link.Up && ip.IsGlobalUnicast()
		}
	}
	w.used = used
	maps.Copy(portals, used)
	return portals, spare
}
