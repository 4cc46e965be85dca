package topology

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// lookupMax bounds the lookups of one question, and lookupLife is the time for which a result is kept.
	lookupMax, lookupLife = 500 * time.Millisecond, time.Minute
	// resolvedMax bounds the results that are kept.
	resolvedMax = 1024
)

// Resolver compares addresses that may have the names of hosts. The zero value asks the resolver of the machine.
type Resolver struct {
	// Lookup replaces that resolver.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu    sync.Mutex
	known map[string][]netip.Addr
	since time.Time
}

// Lacks tells whether no entry of a daemon's list leads to the metaserver at an address. A doubt counts for the list: a
// name that this machine can not resolve, or a loopback address with the metaserver's port.
func (n *Resolver) Lacks(list []string, address string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), lookupMax)
	defer cancel()
	host, port, _ := net.SplitHostPort(address)
	return !slices.ContainsFunc(list, func(entry string) bool {
		h, p, _ := net.SplitHostPort(entry)
		if p != port || strings.EqualFold(h, host) {
			return p == port
		}
		listed, wanted := n.resolve(ctx, h), n.resolve(ctx, host)
		return len(listed) == 0 || len(wanted) == 0 || slices.ContainsFunc(listed, func(a netip.Addr) bool {
			return slices.Contains(wanted, a) || a.IsLoopback() && !wanted[0].IsLoopback()
		})
	})
}

// resolve returns the addresses of a host, none if they are not known.
func (n *Resolver) resolve(ctx context.Context, host string) []netip.Addr {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a.Unmap()}
	}
	n.mu.Lock()
	if len(n.known) >= resolvedMax || time.Since(n.since) > lookupLife {
		n.known, n.since = map[string][]netip.Addr{}, time.Now()
	}
	all, ok := n.known[host]
	n.mu.Unlock()
	if ok {
		return all
	}
	lookup := n.Lookup
	if lookup == nil {
		lookup = net.DefaultResolver.LookupNetIP
	}
	all, _ = lookup(ctx, "ip", host) // a failure is a doubt
	for i, a := range all {
		all[i] = a.Unmap()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.known[host] = all
	return all
}
