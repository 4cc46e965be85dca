package setup

import (
	"maps"
	"net"
	"slices"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// announceKey is the key of the gateway's configuration that --announce sets.
const announceKey = "announce"

// announced reports whether the machine's gateway is offered to hosts.
func announced(cfg *machine.Config) bool {
	announce, set := cfg.Overrides[string(trust.Gateway)][announceKey].(bool)
	return announce || !set
}

// setAnnounce applies --announce. A change also resets the portals to their default, which for an unannounced gateway is
// the loopback address. Call it before setAddresses, which applies --portal.
func setAnnounce(cfg *machine.Config, announce *bool) {
	if announce == nil || *announce == announced(cfg) {
		return
	}
	role := string(trust.Gateway)
	all := map[string]map[string]any{}
	keys := map[string]any{}
	maps.Copy(all, cfg.Overrides)
	maps.Copy(keys, all[role])
	delete(keys, announceKey)
	cfg.Portals = nil
	if !*announce {
		cfg.Portals = []string{net.JoinHostPort("127.0.0.1", portalPort)}
		keys[announceKey] = false
	}
	all[role] = keys
	if len(keys) == 0 {
		delete(all, role)
	}
	cfg.Overrides = all
}

// gatewayFlag returns the name of a given flag that needs a gateway, or "".
func (o *Options) gatewayFlag() string {
	switch {
	case len(o.Portals) > 0:
		return "--portal"
	case o.Announce != nil:
		return "--announce"
	}
	return ""
}

// gatewayAdvice says what hosts must do after a change of the machine's gateway.
func gatewayAdvice(before, after *machine.Config) []string {
	switch {
	case announced(before) && announced(after):
		return hostAdvice(portals(before), portals(after))
	case announced(after):
		return hostAdvice(nil, portals(after))
	case announced(before):
		return hostAdvice(portals(before), nil)
	case !slices.Equal(portals(before), portals(after)):
		return []string{"Guests do not follow a portal by themselves. Change it in their disks, and restart them."}
	}
	return nil
}
