package dev

import "net"

// plannedPorts is the set of ports on which a dev cluster will listen. The kernel considers them free until it does.
type plannedPorts map[string]bool

// add adds the port of an address, and reports whether it was new.
func (p plannedPorts) add(address string) bool {
	_, port, _ := net.SplitHostPort(address)
	if p[port] {
		return false
	}
	p[port] = true
	return true
}

// choose adds and returns preferred, or the same host with a free port if another daemon or program has that one. Users
// need not know a worker's ports, so these never prevent a start. checkPorts reports an address that is not usable at all.
func (p plannedPorts) choose(preferred string) string {
	if p.add(preferred) {
		if l, err := net.Listen("tcp", preferred); err == nil {
			_ = l.Close() // it had no connections
			return preferred
		}
	}
	host, _, _ := net.SplitHostPort(preferred)
	// The listeners stay open, so the kernel offers each planned port at most once.
	for range len(p) + 1 {
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			break
		}
		defer l.Close() //nolint:errcheck // it had no connections
		_, port, _ := net.SplitHostPort(l.Addr().String())
		if address := net.JoinHostPort(host, port); p.add(address) {
			return address
		}
	}
	return preferred
}
