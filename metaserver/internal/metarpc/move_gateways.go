package metarpc

import (
	"context"
	"fmt"
	"strings"

	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// MoveGateways implements moves.Gateways.
type MoveGateways struct {
	Topology *topology.Topology
	Catalog  *catalog.Catalog
	Exports  *Exports
	Paths    *inventory.Paths
}

// InUse reports whether hosts are logged in to a volume.
func (m MoveGateways) InUse(volume layout.VolumeID) bool {
	return len(m.Paths.GatewaysOf(m.Catalog.Moves.OpenTargets(volume))) > 0
}

// CheckReady returns a *catalog.MoveWaitError unless the hosts of a volume could continue on other copysets:
//
//   - Each gateway confirms a new revision of the exports now, so it will learn of the switch. That includes gateways that
//     have reported no sessions, because a host may have logged in since.
//   - Each gateway with sessions has reached the voters of the copysets. Those of other volumes count too, because a
//     gateway that cannot reach an exported volume is reported as unavailable to all its hosts.
//
// A gateway that has stopped is exempt if it had no sessions of the volume. So is one that is down, unless a host has last sent
// its I/O there: it may have logged in again unnoticed. All are exempt if no host has access.
//
// These checks only keep hosts from waiting. Data is safe without them: the old copy is sealed before the switch, and stays so
// when it is deleted. A gateway that is only cut off and takes a login later thus holds its commands until it has the exports.
func (m MoveGateways) CheckReady(ctx context.Context, volume layout.VolumeID, copysets []layout.CopysetID) error {
	targets := m.Catalog.Moves.OpenTargets(volume)
	if len(targets) == 0 {
		return nil
	}
	gateways, err := m.checkReports(volume, targets, copysets)
	if err != nil {
		return err
	}

	behind, err := m.Exports.probe(ctx, gateways)
	if err != nil {
		return err
	}
	if len(behind) > 0 {
		return moveWaits("gateway %s does not confirm changes, and would miss the switch: see ashlar cluster status", strings.Join(behind, ", gateway "))
	}

	_, err = m.checkReports(volume, targets, copysets) // a gateway that was cut off has only now reported
	return err
}

// checkReports checks what the gateways have reported so far, and returns those that have to confirm the exports.
func (m MoveGateways) checkReports(volume layout.VolumeID, targets []string, copysets []layout.CopysetID) (gateways []topology.Serving, _ error) {
	withSessions := m.Paths.GatewaysOf(targets)
	usedLast := map[uint64]bool{}
	for _, a := range m.Catalog.Attachments.Of(volume) {
		usedLast[a.Gateway] = true
	}
	for _, g := range m.Topology.Gateways.All() {
		if (g.Left || g.Down && !usedLast[g.ID]) && !withSessions[g.ID] {
			continue
		}
		if g.Down {
			return nil, moveWaits("gateway %s is down or cannot reach the metaserver, and its hosts would have to wait after the switch. "+
				"Start or reconnect it, or remove it if it is gone for good (ashlar gateway remove %[1]s)", names.Shell(g.Name))
		}
		if withSessions[g.ID] || g.Sessions > 0 {
			if err := m.checkLinks(g.Serving, copysets); err != nil {
				return nil, err
			}
		}
		gateways = append(gateways, g.Serving)
	}
	return gateways, nil
}

// checkLinks returns an error unless a gateway has reached a majority of each copyset's voters, including all that are up.
// Any of those may become the leader.
func (m MoveGateways) checkLinks(g topology.Serving, copysets []layout.CopysetID) error {
	up := m.Topology.Chunkservers.Up()
	upKnown := m.Topology.Heard()
	for _, c := range copysets {
		voters := m.Exports.links.voters(c)
		reached := 0
		for _, cs := range voters {
			ok, cause := m.Exports.links.reached(g.ID, cs)
			switch {
			case ok:
				reached++
			case upKnown && up[cs] == "":
			case cause != "":
				return moveWaits("gateway %s cannot reach chunkserver %d (%s), and its hosts would have to wait after the switch. Repair the "+
					"network or the firewall between them (ashlar chunkserver show %[2]d)", g.Name, cs, cause)
			default:
				return moveWaits("gateway %s has not confirmed yet that it reaches chunkserver %d", g.Name, cs)
			}
		}
		if 2*reached <= len(voters) {
			return moveWaits("gateway %s has not confirmed yet that it reaches copyset %d (ashlar copyset show %[2]d)", g.Name, c)
		}
	}
	return nil
}

func moveWaits(format string, args ...any) error {
	return &catalog.MoveWaitError{Why: fmt.Sprintf(format, args...)}
}
