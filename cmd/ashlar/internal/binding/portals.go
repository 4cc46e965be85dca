package binding

import (
	"fmt"
	"net"
	"strings"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/configs"
)

// portal is an address in the commands. port has only digits.
type portal struct{ host, port string }

func (p portal) String() string { return net.JoinHostPort(p.host, p.port) }

// usablePortals returns the portals for the commands, and a sentence for each one that was replaced or left out.
func (b *Binding) usablePortals() (portals []portal, remarks []string) {
	wildcards := 0
	for i, address := range b.Portals {
		gateway := "the gateway"
		if i < len(b.gateways) {
			gateway = "gateway " + format.Escape(b.gateways[i])
		}
		if configs.Listen("portal", address) != nil { // earlier releases have stored any text
			remarks = append(remarks, fmt.Sprintf("The portal %q is left out, because it is not an address: correct the configuration of %s.", address, gateway))
			continue
		}
		host, port, _ := net.SplitHostPort(address)
		host, _, _ = strings.Cut(host, "%") // the zone is an interface of the gateway, not of the host
		if configs.Wildcard(address) {
			wildcards++
			host = "GATEWAY"
			if wildcards > 1 {
				host += fmt.Sprint(wildcards)
			}
			remarks = append(remarks, fmt.Sprintf("%s stands for an address at which the host reaches %s.", host, gateway))
		}
		portals = append(portals, portal{host, port})
	}
	return portals, remarks
}
