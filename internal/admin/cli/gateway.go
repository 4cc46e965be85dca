package cli

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// gatewayOut is a gateway in JSON.
type gatewayOut struct {
	ID                  uint64   `json:"id"`
	Name                string   `json:"name"`
	Up                  bool     `json:"up"`
	Portals             []string `json:"portals"`
	TPGT                uint32   `json:"tpgt"`
	RelativePort        uint32   `json:"relative_port"`
	Version             string   `json:"version"`
	Sessions            uint32   `json:"sessions"`
	LastHeartbeatUnixMs int64    `json:"last_heartbeat_unix_ms"`
	ClockSkewMs         int64    `json:"clock_skew_ms"`
	AdminAddress        string   `json:"admin_address"`
	CutOff              bool     `json:"cut_off"`
	// UnannouncedPortals replaces Portals if the gateway serves only its own machine.
	UnannouncedPortals []string `json:"unannounced_portals,omitempty"`
	// DownPortals are the portals without a link. NoLink means that the gateway has no others.
	DownPortals []downPortalOut `json:"down_portals,omitempty"`
	NoLink      bool            `json:"no_link,omitempty"`
}

type downPortalOut struct {
	Address   string `json:"address"`
	Interface string `json:"interface"`
}

var newGatewayOut = converter[*metav1.Gateway, gatewayOut]()

// portals lists the gateway's portals for display.
func (g *gatewayOut) portals() string {
	if len(g.UnannouncedPortals) > 0 {
		return format.List(g.UnannouncedPortals) + " (not announced)"
	}
	return format.List(g.Portals)
}

// state describes the gateway in a few words.
func (g *gatewayOut) state() string {
	switch {
	case g.NoLink:
		return "no link"
	case g.Up && g.CutOff:
		return "cut off"
	case len(g.DownPortals) > 0:
		var down []string
		for _, d := range g.DownPortals {
			down = append(down, d.Address)
		}
		return "up, no link at " + format.List(down)
	case g.Up:
		return "up"
	}
	return "down"
}

func gatewayCommand() *cobra.Command {
	return newGroup("gateway", "Manage gateways", gatewayList(), gatewayRemove())
}

func gatewayList() *cobra.Command {
	c := newCommand("list", "List gateways", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
		if err != nil {
			return err
		}
		out := collect(r.GetGateways(), newGatewayOut)
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "NAME", "PORTALS", "STATE", "SESSIONS", "VERSION", "HEARTBEAT")
			for _, g := range out {
				var sessions any = g.Sessions
				if !g.Up {
					sessions = adminapi.Unknown
				}
				writeRow(w, g.Name, g.portals(), g.state(), sessions, format.OrDash(g.Version), format.Age(g.LastHeartbeatUnixMs))
			}
		})
	})
	c.Long = c.Short + `.

A gateway serves iSCSI and stores no data. For high availability, run several
gateways and connect hosts to them with multipath. "ashlar volume bind" prints
the commands for a host.

The state "no link" means that the gateway is running, but other machines cannot
reach its portals: check the cable and the switch.`
	return c
}

func gatewayRemove() *cobra.Command {
	c := newCommand("remove GATEWAY", "Remove a gateway that is permanently down", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		if _, err := inv.Admin.RemoveGateway(ctx, &metav1.RemoveGatewayRequest{Name: args[0]}); err != nil {
			return err
		}
		return inv.printRemoved("gateway", args[0])
	})
	c.Example = "  ashlar gateway remove gateway-2"
	return c
}
