package hostscript

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// scriptGatewaysMax limits the gateways of a host. More add sessions and paths, but no speed, because a host uses one
// gateway at a time.
const scriptGatewaysMax = 4

// scriptPortals returns the portals at which the hosts of a target log in, and notes on those that are left out.
func scriptPortals(ctx context.Context, admin metav1.AdminClient, trust metav1.TrustClient, t *metav1.Target, all []*metav1.Gateway, given []string,
) ([]portal, []string, error) {
	if len(given) > 0 {
		portals, err := parsePortals(given)
		return portals, nil, err
	}
	gateways, notes := reachableGateways(all)
	if len(gateways) == 0 {
		return nil, nil, errors.New(`no gateway that is up has an address for hosts: see "ashlar gateway list", or name the addresses with --portal`)
	}
	if len(gateways) > scriptGatewaysMax {
		sessions, err := admin.ListSessions(ctx, &metav1.ListSessionsRequest{Target: t.GetIqn()})
		if err != nil {
			return nil, nil, err
		}
		machines, err := trust.ListMachines(ctx, &metav1.ListMachinesRequest{})
		if err != nil {
			return nil, nil, err
		}
		gateways = chooseGateways(t.GetIqn(), gateways, sessions.GetSessions(), machines.GetMachines())
		notes = []string{fmt.Sprintf("The hosts log in to %d of the gateways. To choose others, use --portal.", len(gateways))}
	}
	var addresses []string
	for _, g := range gateways {
		addresses = append(addresses, slices.DeleteFunc(slices.Clone(g.GetPortals()), unusablePortal)...)
	}
	portals, err := parsePortals(addresses)
	return portals, notes, err
}

// clusterPortals returns the portals of all gateways, also of those that are down or unannounced. A wildcard has the host "*".
func clusterPortals(gateways []*metav1.Gateway) (portals []portal) {
	for _, g := range gateways {
		for _, address := range slices.Concat(g.GetPortals(), g.GetUnannouncedPortals()) {
			if configs.Listen("portal", address) != nil {
				continue
			}
			p := newPortal(address)
			if configs.Wildcard(address) {
				p.host = "*"
			}
			portals = append(portals, p)
		}
	}
	return portals
}

// unusablePortal reports whether a host cannot connect to an address. Old metadata may have any text.
func unusablePortal(address string) bool {
	return configs.Listen("portal", address) != nil || configs.Wildcard(address)
}

// parsePortals returns the portals with the given addresses, without duplicates.
func parsePortals(addresses []string) (portals []portal, err error) {
	for _, address := range addresses {
		if unusablePortal(address) {
			return nil, fmt.Errorf("%q is not a portal: write the HOST:PORT at which hosts reach a gateway, such as 192.0.2.31:3260", address)
		}
		p := newPortal(address)
		if !slices.Contains(portals, p) {
			portals = append(portals, p)
		}
	}
	return portals, nil
}

// reachableGateways returns the announced gateways to which hosts can log in now, and a note on each of the others.
func reachableGateways(all []*metav1.Gateway) (gateways []*metav1.Gateway, notes []string) {
	for _, g := range all {
		name := format.Escape(g.GetName())
		switch {
		case len(g.GetUnannouncedPortals()) > 0:
		case !g.GetUp() || g.GetNoLink():
			notes = append(notes, "Gateway "+name+" is left out, because it is down. When it is up, print and run the script again.")
		case !slices.ContainsFunc(g.GetPortals(), func(p string) bool { return !unusablePortal(p) }):
			notes = append(notes, fmt.Sprintf("Gateway %s is left out, because hosts cannot connect to %q. To include it, name all portals with --portal.",
				name, strings.Join(g.GetPortals(), ", ")))
		default:
			gateways = append(gateways, g)
		}
	}
	return gateways, notes
}

// chooseGateways returns scriptGatewaysMax gateways for a target, in their original order. Those that its hosts use come
// first, so that a later script adds no paths without need. The others are spread across zones, and by a hash of the
// target's name, so that different targets use different gateways.
func chooseGateways(target string, gateways []*metav1.Gateway, sessions []*metav1.Session, machines []*metav1.Machine) []*metav1.Gateway {
	used := map[string]int{}
	for _, s := range sessions {
		used[s.GetGateway()]++
	}
	zones := map[string]string{}
	for _, m := range machines {
		for _, d := range m.GetKnownDaemons() {
			if d.GetRole() == "gateway" {
				zones[d.GetName()] = m.GetZone()
			}
		}
	}
	inZone := map[string]int{}
	rest := slices.Clone(gateways)
	for range scriptGatewaysMax {
		best := slices.MinFunc(rest, func(a, b *metav1.Gateway) int {
			return cmp.Or(
				cmp.Compare(used[b.GetName()], used[a.GetName()]),
				cmp.Compare(inZone[zones[a.GetName()]], inZone[zones[b.GetName()]]),
				cmp.Compare(iscsiname.Rank(target, b.GetId()), iscsiname.Rank(target, a.GetId())))
		})
		inZone[zones[best.GetName()]]++
		rest = slices.DeleteFunc(rest, func(g *metav1.Gateway) bool { return g == best })
	}
	return slices.DeleteFunc(slices.Clone(gateways), func(g *metav1.Gateway) bool { return slices.Contains(rest, g) })
}
