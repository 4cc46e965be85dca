package network

import (
	"net/netip"
	"strings"
)

// IsLoopback reports whether host, which has no port, is "localhost" or a loopback address.
func IsLoopback(host string) bool {
	a, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && a.Unmap().IsLoopback()
}
