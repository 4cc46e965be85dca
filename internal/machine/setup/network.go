package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

const (
	// portalPort is the port of a portal that is given without one.
	portalPort = "3260"
	// dialMax bounds a connection to another machine.
	dialMax = 5 * time.Second
)

// chooseAddress returns the machine's address for traffic within the cluster. old is its former address, or empty.
func (r *run) chooseAddress(ctx context.Context, old string, questions bool) (address string, err error) {
	address = r.Address
	if address == "" {
		candidates := ownAddresses()
		if r.Token != nil {
			if candidates, err = addressesTowards(ctx, r.metaservers()); err != nil {
				return "", err
			}
		}
		switch {
		case old != "" && isLocal(old):
			address = old
		case len(candidates) == 0:
			return "", errors.New(`this machine has no network address: configure one, or add "--address 127.0.0.1" for a cluster of one machine`)
		case len(candidates) > 1 && r.Ask == nil:
			return "", fmt.Errorf("this machine has several addresses (%s): choose the one for traffic within the cluster with --address",
				strings.Join(candidates, ", "))
		case len(candidates) > 1:
			address, err = r.Ask(ctx, "Address for traffic within the cluster ("+strings.Join(candidates, ", ")+")", "")
		case questions:
			address, err = r.Ask(ctx, "Address for traffic within the cluster", candidates[0])
		default:
			address = candidates[0]
		}
		if err != nil {
			return "", err
		}
	}
	ip, err := parseIP("--address", address)
	if err != nil {
		return "", err
	}
	if !isLocal(ip.String()) {
		return "", fmt.Errorf("%s is not an address of this machine, which has %s: correct --address", ip, listOwnAddresses())
	}
	if ip.IsLoopback() {
		r.warn("other machines and hosts cannot reach " + ip.String())
	}
	return ip.String(), nil
}

// parseIP parses an address on which a daemon can listen and be reached.
func parseIP(flag, text string) (netip.Addr, error) {
	ip, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil || ip.Zone() != "" || !ip.IsGlobalUnicast() && !ip.IsLoopback() {
		return ip, fmt.Errorf("%s %q: expected the IP address of one machine, such as 10.0.0.11, without a port or prefix length", flag, text)
	}
	return ip.Unmap(), nil
}

// ownAddresses returns the addresses of the interfaces that have a link: the IPv4 ones, or else those of IPv6.
func ownAddresses() []string {
	var v4, v6 []string
	interfaces, _ := net.Interfaces() // the caller reports that there is no address
	for _, i := range interfaces {
		addresses, _ := i.Addrs()
		for _, a := range addresses {
			switch n, ok := a.(*net.IPNet); {
			case !ok || i.Flags&net.FlagRunning == 0 || !n.IP.IsGlobalUnicast():
			case n.IP.To4() != nil:
				v4 = append(v4, n.IP.String())
			default:
				v6 = append(v6, n.IP.String())
			}
		}
	}
	if len(v4) == 0 {
		return v6
	}
	return v4
}

func listOwnAddresses() string {
	if own := ownAddresses(); len(own) > 0 {
		return strings.Join(own, ", ")
	}
	return "none"
}

// isLocal reports whether an interface of this machine has the address.
func isLocal(address string) bool { return trust.IsLocalIP(net.ParseIP(address)) }

// addressesTowards returns the addresses from which this machine would connect to the metaservers. It sends nothing.
func addressesTowards(ctx context.Context, metaservers []string) (own []string, err error) {
	for _, address := range metaservers {
		conn, failed := (&net.Dialer{Timeout: dialMax}).DialContext(ctx, "udp", address)
		if failed != nil {
			err = failed
			continue
		}
		if ip := conn.LocalAddr().(*net.UDPAddr).IP.String(); !slices.Contains(own, ip) {
			own = append(own, ip)
		}
		_ = conn.Close() // nothing was written
	}
	if len(own) > 0 {
		return own, nil
	}
	return nil, unreachable(metaservers, err)
}

// setAddresses sets the machine's address and its portals. Without new portals, those at the old address follow it.
func setAddresses(cfg *machine.Config, address string, portals []string) error {
	moved := len(portals) == 0
	if moved {
		portals = cfg.Portals
	}
	cfg.Portals = nil
	for _, portal := range portals {
		host, port, err := net.SplitHostPort(portal)
		if err != nil {
			host, port = portal, portalPort
		}
		if moved && host == cfg.Address {
			host = address
		} else if !moved {
			ip, err := parseIP("--portal", host)
			if err != nil {
				return fmt.Errorf("--portal %q: expected an IP address of this machine that hosts can reach, such as 10.1.0.11 or 10.1.0.11:3260", portal)
			}
			host = ip.String()
		}
		portal = net.JoinHostPort(host, port)
		if !slices.Contains(cfg.Portals, portal) {
			cfg.Portals = append(cfg.Portals, portal)
		}
	}
	cfg.Overrides = maps.Clone(cfg.Overrides)
	cfg.Disks = slices.Clone(cfg.Disks)
	for role, keys := range cfg.Overrides {
		cfg.Overrides[role] = moveKeys(keys, cfg.Address, address)
	}
	for n, d := range cfg.Disks {
		cfg.Disks[n].Overrides = moveKeys(d.Overrides, cfg.Address, address)
	}
	if cfg.StandaloneEtcd {
		cfg.Etcd = moveHosts(cfg.Etcd, cfg.Address, address)
	}
	cfg.Address = address
	return nil
}

// moveKeys returns overrides in which the addresses of this machine's daemons have moved from one host to another.
func moveKeys(overrides map[string]any, from, to string) map[string]any {
	overrides = maps.Clone(overrides)
	for _, key := range []string{"listen", "advertise", "admin-listen", "peer-listen", "metaservers"} {
		switch value := overrides[key].(type) {
		case string:
			overrides[key] = moveHost(value, from, to)
		case []string:
			overrides[key] = moveHosts(value, from, to)
		}
	}
	return overrides
}

// moveHosts returns a copy of a list, with moveHost applied to each address.
func moveHosts(addresses []string, from, to string) []string {
	addresses = slices.Clone(addresses)
	for n, address := range addresses {
		addresses[n] = moveHost(address, from, to)
	}
	return addresses
}

// moveHost replaces the host of a HOST:PORT or a URL if it is from.
func moveHost(address, from, to string) string {
	if scheme, rest, ok := strings.Cut(address, "://"); ok {
		return scheme + "://" + moveHost(rest, from, to)
	}
	if host, port, err := net.SplitHostPort(address); err == nil && host == from {
		return net.JoinHostPort(to, port)
	}
	return address
}

// portals returns the addresses at which hosts reach the machine.
func portals(cfg *machine.Config) []string {
	switch {
	case !cfg.Has(trust.Gateway):
		return nil
	case len(cfg.Portals) == 0:
		return []string{net.JoinHostPort(cfg.Address, portalPort)}
	}
	return cfg.Portals
}

// CheckPorts returns an error unless the daemons could listen on all the ports.
func CheckPorts(ctx context.Context, ports []machine.Port) error {
	release, err := listen(ctx, ports)
	release()
	return err
}

// listen listens on the ports until release is called, which is necessary after an error too. The kernel completes
// connections to them.
func listen(ctx context.Context, ports []machine.Port) (release func(), err error) {
	var listeners []net.Listener
	release = func() {
		for _, l := range listeners {
			_ = l.Close() // it has accepted nothing
		}
	}
	for _, p := range ports {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", p.Address)
		host, port, _ := net.SplitHostPort(p.Address)
		switch {
		case errors.Is(err, syscall.EADDRINUSE) && p.Optional:
			continue
		case errors.Is(err, syscall.EADDRINUSE) && p.Daemon == "gateway" && port == portalPort:
			return release, fmt.Errorf(`another program is listening on %s, the port for iSCSI: stop it ("ss -ltnp sport = :%s" names it), `+
				"or choose another --portal", p.Address, port)
		case errors.Is(err, syscall.EADDRINUSE):
			return release, fmt.Errorf(`another program is listening on %s, which the daemon %s needs: stop it ("ss -ltnp sport = :%s" names it)`,
				p.Address, p.Daemon, port)
		case errors.Is(err, syscall.EADDRNOTAVAIL):
			return release, fmt.Errorf("%s is not an address of this machine, which has %s: correct --portal or --address", host, listOwnAddresses())
		case err != nil:
			return release, fmt.Errorf("the %s cannot listen on %s (%s): choose another address", p.Daemon, p.Address, reason(err))
		}
		listeners = append(listeners, l)
	}
	return release, nil
}

// connectAll connects to the addresses from the given one, and returns the error for each.
func connectAll(ctx context.Context, from string, addresses []string) []error {
	errs := make([]error, len(addresses))
	var wg sync.WaitGroup
	for n, address := range addresses {
		wg.Go(func() {
			var conn net.Conn
			conn, errs[n] = dialer(from).DialContext(ctx, "tcp", address)
			if errs[n] == nil {
				_ = conn.Close() // nothing was written
			}
		})
	}
	wg.Wait()
	return errs
}

// dialer connects from an address of this machine, or from any if that is empty.
func dialer(from string) *net.Dialer {
	return &net.Dialer{Timeout: dialMax, LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
}

// reason returns the cause of a network error in a few words.
func reason(err error) string {
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return "no response"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	return err.Error()
}
