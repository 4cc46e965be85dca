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

// hostMax bounds a host's name in a redirect, in bytes.
const hostMax = 128

// hostForm is a DNS name as TargetAddress may have it.
var hostForm = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9.\-]*[A-Za-z0-9])?$`)

// Address checks the HOST:PORT of a redirect.
func Address(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return apierr.New(apierr.Invalid, "%q is not HOST:PORT (an IPv6 address is in brackets)", address)
	}
	if p, err := strconv.ParseUint(port, 10, 16); err != nil || p == 0 {
		return apierr.New(apierr.Invalid, "%q has no port from 1 to 65535", address)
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

// Portal checks a HOST:PORT that a gateway announces. It may stand for all addresses of the gateway's machine.
func Portal(address string) error {
	if configs.Listen("portals", address) != nil {
		return apierr.New(apierr.Invalid, "the portal %.80q is not an IP address or a DNS name with a port: "+
			"correct portals or advertise in the configuration of the gateway", address)
	}
	return nil
}

// Loopback tells whether a HOST:PORT is one of the local machine only.
func Loopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
