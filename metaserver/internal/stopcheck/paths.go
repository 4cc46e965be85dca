package stopcheck

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
)

// paths checks that each host of the machines' gateways keeps a path to each of its targets.
func (k *check) paths() {
	if !slices.ContainsFunc(k.Gateways, func(g Gateway) bool { return k.stops(g.Daemon) }) {
		return
	}
	var sessions []*metav1.Session
	var reliable, running []*metav1.Gateway
	var stopping []string
	for _, g := range k.Gateways {
		sessions = append(sessions, g.Sessions...)
		current := g.Current && k.recent(g.Last)
		switch {
		case k.stops(g.Daemon):
			stopping = append(stopping, g.State.GetName())
			reliable = append(reliable, g.State) // Without does not rely on it, but has to know whether it is announced
			if !g.Down && !current {
				k.add(LastPath, "Hosts", "lose their last path", silent(g.Daemon))
			}
		case g.Down || k.Away[g.Machine] != "":
		case current:
			reliable, running = append(reliable, g.State), append(running, g.State)
		default:
			running = append(running, g.State)
		}
	}
	hopeless := map[*metav1.Session]bool{}
	for _, s := range apistate.StrandedWithout(sessions, running, stopping...) {
		hopeless[s.Session] = !s.Soon
	}
	unreported := slices.ContainsFunc(k.Gateways, func(g Gateway) bool { return !g.Down && !g.Current && !k.stops(g.Daemon) })
	var guests, only, young, unknown []string
	for _, s := range apistate.StrandedWithout(sessions, reliable, stopping...) {
		host := cmp.Or(s.GetHost(), s.GetInitiator())
		switch {
		case s.Unannounced:
			guests = append(guests, host)
		case s.Soon:
			young = append(young, host)
		case hopeless[s.Session] && !unreported:
			only = append(only, host)
		default:
			unknown = append(unknown, host)
		}
	}
	k.hosts(guests, fault{cause: "the gateway serves only its own machine", remedy: guestsRemedy})
	k.hosts(only, fault{
		cause:  "no other gateway that stays in service has a session",
		remedy: onlyPathRemedy,
	})
	k.hosts(young, fault{cause: fmt.Sprintf("the other path is less than %v old", apistate.PathAgeMin), remedy: youngPathRemedy, temporary: true})
	k.hosts(unknown, fault{"another gateway has not reported its sessions just now", waitRemedy, true, true})
}

func (k *check) hosts(names []string, f fault) {
	slices.Sort(names)
	if len(names) > 0 {
		k.add(LastPath, list("host", slices.Compact(names)), "lose the last path to a target", f)
	}
}

// Hosts returns the hosts that are logged in at gateways that are up, sorted, and the gateways whose sessions are not known
// from after since.
func (c *Cluster) Hosts(since time.Time) (hosts, silent []string) {
	k := &check{Cluster: c, o: Options{Since: since}}
	for _, g := range c.Gateways {
		if g.Down {
			continue
		}
		if !g.Current || !k.recent(g.Last) {
			silent = append(silent, g.Name)
		}
		for _, s := range g.Sessions {
			if s.GetTarget() != "" {
				hosts = append(hosts, s.GetInitiator())
			}
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts), silent
}
