package machine

import (
	"net"
	"net/url"
	"strconv"

	"github.com/ashlar-storage/ashlar/internal/base/network"
)

// The ports on the machine's address. Chunkserver N adds N-1 to its two.
const (
	PortGateway          = 3260
	PortMetaserver       = 7400
	PortEtcdAdmin        = 7412
	PortMetaserverAdmin  = 7440
	PortWorker           = 7470
	PortWorkerAdmin      = 7475
	PortGatewayAdmin     = 7480
	PortConsole          = 7490
	PortChunkserver      = 7500
	PortChunkserverAdmin = 7600
)

// Port is an address on which a daemon listens.
type Port struct {
	// Daemon is a name such as "chunkserver-1".
	Daemon string
	// Address is HOST:PORT.
	Address string
	// Optional means that the daemon also runs if another program has the address.
	Optional bool
	// key is the key in the daemon's configuration.
	key string
}

// Ports returns the addresses of all daemons that the machine may run, each daemon's main address first. It returns nil
// if the configuration is invalid.
func (c *Config) Ports() []Port {
	specs, _ := c.plan()
	var ports []Port
	for _, s := range specs {
		ports = append(ports, s.ports...)
	}
	return ports
}

// HostPort returns a port of the machine's address as HOST:PORT.
func (c *Config) HostPort(port int) string { return net.JoinHostPort(c.Address, strconv.Itoa(port)) }

// reachable returns the address at which a daemon is reached, given its overrides and its default port.
func (c *Config) reachable(role string, port int) string {
	if advertise := value(c.Overrides[role], "advertise", ""); advertise != "" {
		return advertise
	}
	return c.concrete(value(c.Overrides[role], "listen", c.HostPort(port)))
}

// concrete replaces a wildcard host with the machine's address.
func (c *Config) concrete(address string) string {
	if host, port, err := net.SplitHostPort(address); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return net.JoinHostPort(c.Address, port)
	}
	return address
}

// MetaAddress returns the HOST:PORT of the machine's metaserver.
func (c *Config) MetaAddress() string { return c.reachable(roleMetaserver, PortMetaserver) }

// ConsoleURL returns the address of the machine's console, or the empty string if it has none.
func (c *Config) ConsoleURL() string {
	if !c.Has(roleMetaserver) {
		return ""
	}
	listen := value(c.Overrides[roleConsole], "listen", c.HostPort(PortConsole))
	u := url.URL{Scheme: "https", Host: c.concrete(listen), Path: "/"}
	if host, _, _ := net.SplitHostPort(listen); network.IsLoopback(host) && value(c.Overrides[roleConsole], "tls-cert", "") == "" {
		u.Scheme = "http"
	}
	return u.String()
}
