package trust

import (
	"errors"
	"net"
	"net/netip"
	"slices"
)

// LocalUntilJoined makes Accept refuse other machines as long as this one knows no certificate authority.
func (i *Identity) LocalUntilJoined() {
	if i != nil {
		i.local.Store(true)
	}
}

// checkLocal enforces LocalUntilJoined.
func (i *Identity) checkLocal(nc net.Conn) error {
	if i == nil || !i.local.Load() || i.now().trusts() || IsLocal(nc.RemoteAddr().String()) {
		return nil
	}
	i.refresh()
	if i.now().trusts() {
		return nil
	}
	host, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
	return i.Refuse(&Caller{Address: host}, "connect", errors.New("trust: this machine has no certificate yet, so it accepts only its own connections: "+
		"run ashlar machine join, or set open: true to admit everybody"))
}

// IsLocal reports whether an IP:PORT belongs to this machine.
func IsLocal(address string) bool {
	from, err := netip.ParseAddrPort(address)
	return err == nil && IsLocalIP(from.Addr().AsSlice())
}

// IsLocalIP reports whether an interface of this machine has the address.
func IsLocalIP(ip net.IP) bool {
	if ip.IsLoopback() {
		return true
	}
	own, _ := net.InterfaceAddrs() // without the list, only loopback is local
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
