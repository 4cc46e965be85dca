package names

import (
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
)

// hostMax bounds the host name in a redirect, in bytes.
const hostMax = 128

// hostForm matches a DNS name that is valid in TargetAddress.
var hostForm = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9.\-]*[A-Za-z0-9])?$`)

// Address checks the HOST:PORT of a redirect.
func Address(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return apierr.New(apierr.Invalid, "%q is not HOST:PORT (put an IPv6 address in brackets)", address)
	}
	if p, err := strconv.ParseUint(port, 10, 16); err != nil || p == 0 {
		return apierr.New(apierr.Invalid, "%q must have a port from 1 to 65535", address)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if ip.IsUnspecified() || ip.IsMulticast() || ip.Zone() != "" {
			return apierr.New(apierr.Invalid, "%q is not an address that another host can connect to", address)
		}
		return nil
	}
	if len(host) > hostMax || strings.Contains(host, "..") || !hostForm.MatchString(host) {
		return apierr.New(apierr.Invalid, "%q is neither an IP address nor a host name", host)
	}
	return nil
}

// Portal checks a HOST:PORT that a gateway announces. A wildcard address is allowed.
func Portal(address string) error {
	if configs.Listen("portals", address) != nil {
		return apierr.New(apierr.Invalid, "the portal %.80q is not an IP address or a DNS name with a port: "+
			"correct portals or advertise in the gateway's configuration", address)
	}
	return nil
}

// Loopback reports whether a HOST:PORT is reachable only from the local machine.
func Loopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
