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
	// lookupMax bounds the lookups of one call to Lacks. lookupLife is how long a result is cached.
	lookupMax, lookupLife = 500 * time.Millisecond, time.Minute
	// resolvedMax bounds the cached results.
	resolvedMax = 1024
)

// Resolver compares addresses that may contain host names. The zero value uses the system resolver.
type Resolver struct {
	// Lookup replaces the system resolver if it is set.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)

	mu    sync.Mutex
	known map[string][]netip.Addr
	since time.Time
}

// Lacks reports whether no entry of a daemon's list resolves to the metaserver at address. The list gets the benefit of
// the doubt for a name that this machine cannot resolve, and for a loopback address with the metaserver's port.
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

// resolve returns the addresses of a host, or none if they are unknown.
func (n *Resolver) resolve(ctx context.Context, host string) []netip.Addr {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a.Unmap()}
	}
	n.mu.Lock()
	if len(n.known) >= resolvedMax || time.Since(n.since) > lookupLife {
		n.known = map[string][]netip.Addr{}
		n.since = time.Now()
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
	all, _ = lookup(ctx, "ip", host) // Lacks treats a failure as unknown
	for i, a := range all {
		all[i] = a.Unmap()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.known[host] = all
	return all
}
