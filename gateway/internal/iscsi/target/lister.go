package target

import (
	"slices"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/login"
)

// Lister lists the targets for one connection. It implements login.TargetLister.
type Lister struct {
	r     *Registry
	host  string
	group uint16
}

// At returns the Lister for a connection in the given portal group that arrived at host, an IP address with IPv6 in
// brackets. A wildcard portal has no address to announce, so this gateway's wildcard portals are listed under host and
// those of other gateways are omitted.
func (r *Registry) At(host string, group uint16) *Lister { return &Lister{r, host, group} }

// Targets implements login.TargetLister.
func (l *Lister) Targets(initiator, name string) []login.TargetRecord {
	out := l.r.Targets(initiator, name)
	for i := range out {
		addresses := out[i].Addresses[:0]
		for _, a := range out[i].Addresses {
			a = l.reachable(a)
			if a != "" && !slices.Contains(addresses, a) {
				addresses = append(addresses, a)
			}
		}
		out[i].Addresses = addresses
	}
	return out
}

// reachable returns an address ("host:port,group") as it is announced on this connection, or "" to omit it.
func (l *Lister) reachable(address string) string {
	if zone := strings.IndexByte(address, '%'); zone >= 0 { // the zone of a link-local address is meaningful only on this machine
		if end := strings.IndexByte(address[zone:], ']'); end > 0 {
			address = address[:zone] + address[zone+end:]
		}
	}
	for _, every := range []string{"0.0.0.0:", "[::]:", ":"} {
		port, ok := strings.CutPrefix(address, every)
		if !ok {
			continue
		}
		if strings.HasSuffix(port, ","+strconv.Itoa(int(l.group))) {
			return l.host + ":" + port
		}
		return ""
	}
	return address
}
