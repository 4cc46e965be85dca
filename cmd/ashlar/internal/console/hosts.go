package console

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// host is an initiator with its sessions.
type host struct {
	Name, Alias                           string
	Gateways, Addresses, Targets, Volumes []string
	// Lost are the gateways that went down while the host was logged in, and Stranded the targets to which it has no path left.
	Lost, Stranded          []string
	SinceUnixMs             int64
	ReadBytes, WrittenBytes uint64
	// Local is true if the host uses the unannounced gateway of its machine, and so needs no other path. markLocal sets it.
	Local bool
}

// announced reports whether a gateway is offered to hosts, and so counts as a path that they could have.
func announced(g *metav1.Gateway) bool { return len(g.GetUnannouncedPortals()) == 0 }

// addOnce inserts s into a sorted list, unless it is already there.
func addOnce(list *[]string, s string) {
	if i, found := slices.BinarySearch(*list, s); !found {
		*list = slices.Insert(*list, i, s)
	}
}

// hosts returns the hosts that are logged in to a target or have lost their paths, sorted by name.
func (v *visit) hosts(ctx context.Context, q *metav1.ListSessionsRequest) ([]*host, error) {
	r, err := v.admin.ListSessions(ctx, q)
	all := map[string]*host{}
	for _, s := range r.GetSessions() {
		if s.GetTarget() == "" {
			continue
		}
		h := all[s.GetInitiator()]
		if h == nil {
			h = &host{Name: s.GetInitiator(), Alias: s.GetAlias(), SinceUnixMs: s.GetSinceUnixMs()}
			all[h.Name] = h
		}
		addOnce(&h.Gateways, s.GetGateway())
		addOnce(&h.Targets, s.GetTarget())
		for _, c := range s.GetConnections() {
			from, _, _ := net.SplitHostPort(c.GetInitiator())
			addOnce(&h.Addresses, from)
		}
		h.SinceUnixMs = min(h.SinceUnixMs, s.GetSinceUnixMs())
		h.ReadBytes += s.GetReadBytes()
		h.WrittenBytes += s.GetWriteBytes()
	}
	for _, p := range r.GetLostPaths() {
		h := cmp.Or(all[p.GetInitiator()], &host{Name: p.GetInitiator()})
		all[h.Name] = h
		addOnce(&h.Lost, p.GetGateway())
		if p.GetLast() {
			addOnce(&h.Stranded, p.GetTarget())
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *host) int { return strings.Compare(a.Name, b.Name) }), err
}

// markLocal sets Local for the hosts that use only unannounced gateways.
func markLocal(hosts []*host, gateways []*metav1.Gateway) {
	local := map[string]bool{}
	for _, g := range gateways {
		local[g.GetName()] = !announced(g)
	}
	for _, h := range hosts {
		h.Local = len(h.Gateways) > 0 && !slices.ContainsFunc(h.Gateways, func(name string) bool { return !local[name] })
	}
}

func hostsPage(ctx context.Context, v *visit) (data, error) {
	hosts, err := v.hosts(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	targets, err := v.admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
	if err != nil {
		return nil, err
	}
	gateways, err := v.admin.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	if err != nil {
		return nil, err
	}
	markLocal(hosts, gateways.GetGateways())
	luns := map[string][]*metav1.LUN{}
	for _, t := range targets.GetTargets() {
		luns[t.GetIqn()] = t.GetLuns()
	}
	for _, h := range hosts {
		for _, t := range slices.Concat(h.Targets, h.Stranded) {
			for _, l := range luns[t] {
				addOnce(&h.Volumes, l.GetVolume())
			}
		}
	}
	return data{"Hosts": paged(v, hosts), "Gateways": countIf(gateways.GetGateways(), announced)}, nil
}
