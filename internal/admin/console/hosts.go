package console

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// host is an initiator with its sessions.
type host struct {
	// Label is the readable name that an administrator has given the host, or empty.
	Name, Alias, Label           string
	Gateways, Addresses, Targets []string
	// Sessions counts the sessions that work.
	Sessions int
	// Optimized are the gateways at which it has an optimized path. Unoptimized are the targets to which it has only others.
	Optimized, Unoptimized []string
	// Lost are the gateways through which the host has lost a path, and Losses the same with the reasons. Stranded are the
	// targets to which it has no path left.
	Lost, Losses, Stranded  []string
	SinceUnixMs             int64
	ReadBytes, WrittenBytes uint64
	// Local is true if the host uses the unannounced gateway of its machine, and so needs no other path. markLocal sets it.
	Local bool
	// Absent is true for a host that has access to its Targets, but has neither a session nor a lost path.
	Absent bool
	// OutdatedSecret is true if the CHAP credentials of one of its sessions would now be refused.
	OutdatedSecret bool
}

// Title returns the host's readable name, or else its initiator name.
func (h *host) Title() string { return cmp.Or(h.Label, h.Name) }

// AllTargets returns the targets to which the host has a path, or has lost its last one.
func (h *host) AllTargets() []string {
	all := slices.Concat(h.Targets, h.Stranded)
	slices.Sort(all)
	return slices.Compact(all)
}

// announced reports whether a gateway is offered to hosts, and so counts as a path that they could have.
func announced(g *metav1.Gateway) bool { return len(g.GetUnannouncedPortals()) == 0 }

// addOnce inserts s into a sorted list, unless it is already there.
func addOnce(list *[]string, s string) {
	if i, found := slices.BinarySearch(*list, s); !found {
		*list = slices.Insert(*list, i, s)
	}
}

// lossReasons has the words for each cause of a lost path.
var lossReasons = map[string]string{"": "gateway down", "gateway-down": "gateway down", "no-link": "no link", "timeout": "not responding"}

// lose records that the host's path through a gateway does not work.
func (h *host) lose(gateway, cause string) {
	if !slices.Contains(h.Lost, gateway) {
		addOnce(&h.Lost, gateway)
		addOnce(&h.Losses, gateway+" ("+cmp.Or(lossReasons[cause], cause)+")")
	}
}

// addSession counts a session that works.
func (h *host) addSession(s *metav1.Session) {
	if len(h.Gateways) == 0 || s.GetSinceUnixMs() < h.SinceUnixMs {
		h.SinceUnixMs = s.GetSinceUnixMs()
	}
	h.Sessions++
	addOnce(&h.Gateways, s.GetGateway())
	if s.GetAccessState() == apistate.AccessOptimized {
		addOnce(&h.Optimized, s.GetGateway())
	}
	addOnce(&h.Targets, s.GetTarget())
	for _, c := range s.GetConnections() {
		from, _, _ := net.SplitHostPort(c.GetInitiator())
		addOnce(&h.Addresses, from)
	}
	h.ReadBytes += s.GetReadBytes()
	h.WrittenBytes += s.GetWriteBytes()
}

// optimizedWithin is how long after a login the gateways may need to choose the host's optimized path.
const optimizedWithin = 10 * time.Second

// mayBeOptimized reports whether a session is optimized, may soon be, or has a gateway that does not report it.
func mayBeOptimized(s *metav1.Session) bool {
	state := s.GetAccessState()
	return state == apistate.AccessOptimized || state == "" || time.Since(time.UnixMilli(s.GetSinceUnixMs())) < optimizedWithin
}

// hosts returns the hosts that are logged in to a target or have lost their paths, sorted by name.
func (v *visit) hosts(ctx context.Context, q *metav1.ListSessionsRequest) ([]*host, error) {
	r, err := v.admin.ListSessions(ctx, q)
	return hostsOf(r), err
}

func hostsOf(r *metav1.ListSessionsReply) []*host {
	all := map[string]*host{}
	named := func(name string) *host {
		all[name] = cmp.Or(all[name], &host{Name: name})
		return all[name]
	}
	var broken []*metav1.Session
	optimized := map[[2]string]bool{} // by initiator and target
	for _, s := range r.GetSessions() {
		if s.GetTarget() == "" {
			continue
		}
		h := named(s.GetInitiator())
		h.Alias = cmp.Or(h.Alias, s.GetAlias())
		h.Label = cmp.Or(h.Label, s.GetHost())
		h.OutdatedSecret = h.OutdatedSecret || s.GetOutdatedSecret()
		if s.GetNoLink() || s.GetUnresponsive() {
			broken = append(broken, s)
			continue
		}
		h.addSession(s)
		if mayBeOptimized(s) {
			optimized[[2]string{h.Name, s.GetTarget()}] = true
		}
	}
	for _, h := range all {
		h.Unoptimized = slices.DeleteFunc(slices.Clone(h.Targets), func(t string) bool { return optimized[[2]string{h.Name, t}] })
	}
	for _, s := range broken {
		h := named(s.GetInitiator())
		if s.GetNoLink() {
			h.lose(s.GetGateway(), "no-link")
		} else {
			h.lose(s.GetGateway(), "timeout")
		}
		if !slices.Contains(h.Targets, s.GetTarget()) {
			addOnce(&h.Stranded, s.GetTarget())
		}
	}
	for _, p := range r.GetLostPaths() {
		h := named(p.GetInitiator())
		h.lose(p.GetGateway(), p.GetCause())
		if p.GetLast() {
			addOnce(&h.Stranded, p.GetTarget())
		}
	}
	return sortedHosts(all)
}

func sortedHosts(all map[string]*host) []*host {
	return slices.SortedFunc(maps.Values(all), func(a, b *host) int {
		return cmp.Or(strings.Compare(a.Title(), b.Title()), strings.Compare(a.Name, b.Name))
	})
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
