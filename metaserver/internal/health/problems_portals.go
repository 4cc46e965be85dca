package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// portalProblems raises the alarm about a running gateway with portals that have no link. If it has no other portal, it
// counts as down.
func (p *problems) portalProblems(g topology.Gateway) {
	var portals, causes []string
	for _, d := range g.DownPortals {
		portals = append(portals, d.Address)
		if d.Interface == "" {
			causes = append(causes, "no network interface has the address of "+d.Address)
		} else {
			causes = append(causes, fmt.Sprintf("network interface %s has no link", d.Interface))
		}
	}
	cause := format.Few(distinct(causes), listMax)
	if g.NoLink {
		p.raise(alarm.GatewayDown, alarm.With{
			"gateway": action.Name(g.Name), "portals": strings.Join(g.Addresses(), ", "), "since": "although it is running: " + cause,
			"effect": p.otherPaths(g.Name),
		})
	} else {
		p.raise(alarm.PortalDown, alarm.With{"gateway": action.Name(g.Name), "portals": format.Few(portals, listMax), "cause": cause})
	}
	p.advise(p.linkRemedy(g.Name))
	if m := p.MachineByID(g.Machine); m != nil {
		p.out[len(p.out)-1] = p.out[len(p.out)-1].On(m.GetName())
	}
}

// linkRemedy says how to repair the portals of those of some gateways that are running. It is empty if none has a fault.
func (p *cluster) linkRemedy(gateways ...string) action.Remedy {
	var unplugged, vanished []string
	for _, g := range p.Cluster.Gateways {
		if !slices.Contains(gateways, g.Name) {
			continue
		}
		place := "the machine of gateway " + g.Name
		if m := p.MachineByID(g.Machine); m != nil {
			place = m.GetName()
		}
		for _, d := range g.DownPortals {
			if d.Interface == "" {
				vanished = append(vanished, place)
			} else {
				unplugged = append(unplugged, d.Interface+" on "+place)
			}
		}
	}
	var steps action.Remedy
	if len(unplugged) > 0 {
		steps = append(steps, action.Format("Check the cable and the switch at %s (ip link shows the state).", format.Few(distinct(unplugged), listMax)))
	}
	if len(vanished) > 0 {
		steps = append(steps, action.Format("Restore the portal's address on %s (ip address lists the present ones).", format.Few(distinct(vanished), listMax)))
	}
	return steps
}
