package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// hostAlarmsMax bounds the hosts that get an alarm of their own. One more alarm covers the others.
const hostAlarmsMax = 10

// otherPaths returns the sentence that the hosts of a gateway that is down have other paths, if it had hosts and all of
// them do.
func (p *cluster) otherPaths(gateway string) (text string) {
	for _, l := range p.lost() {
		switch {
		case l.GetGateway() != gateway:
		case l.GetLast():
			return ""
		default:
			text = " Its hosts use their other paths."
		}
	}
	return text
}

// hostGroups splits initiators into those of each alarm: the first hosts alone, and the others together. A host may have an
// initiator for each volume. The groups are sorted if initiators is.
func (p *cluster) hostGroups(initiators []string) (groups [][]string) {
	groupOf := map[string]int{}
	for i, host := range p.readable(initiators) {
		groupOf[host] = min(i, hostAlarmsMax)
	}
	groups = make([][]string, min(len(groupOf), hostAlarmsMax+1))
	for _, initiator := range initiators {
		i := groupOf[cmp.Or(p.HostName(initiator), initiator)]
		groups[i] = append(groups[i], initiator)
	}
	return groups
}

// hostsPhrase formats the hosts of some initiators with one of two formats.
func (p *cluster) hostsPhrase(initiators []string, singular, plural string) string {
	hosts := p.readable(initiators)
	return fmt.Sprintf(one(len(hosts), singular, plural), format.Few(hosts, listMax))
}

// aboutHosts adds the objects of the last alarm. The first host is its subject.
func (p *problems) aboutHosts(hosts, volumes, gateways []string) {
	p.out[len(p.out)-1].With["initiator"] = hosts[0]
	p.about("initiator", hosts[1:]...)
	p.about("volume", volumes...)
	p.about("gateway", gateways...)
}

// loss describes the lost paths of one alarm. Its lists are sorted.
type loss struct {
	hosts, volumes, gateways []string
	// byCause has the gateways for each cause of a lost path.
	byCause map[string][]string
	// stalled are the paths with that cause.
	stalled []*metav1.LostPath
}

// losses groups the lost paths that match into alarms.
func (p *cluster) losses(match func(*metav1.LostPath) bool) (out []loss) {
	byHost := map[string][]*metav1.LostPath{}
	for _, l := range p.lost() {
		if match(l) {
			byHost[l.GetInitiator()] = append(byHost[l.GetInitiator()], l)
		}
	}
	for _, hosts := range p.hostGroups(slices.Sorted(maps.Keys(byHost))) {
		var targets, gateways []string
		var stalled []*metav1.LostPath
		byCause := map[string][]string{}
		for _, host := range hosts {
			for _, l := range byHost[host] {
				targets = append(targets, l.GetTarget())
				gateways = append(gateways, l.GetGateway())
				byCause[l.GetCause()] = append(byCause[l.GetCause()], l.GetGateway())
				if l.GetCause() == apistate.PathStalled {
					stalled = append(stalled, l)
				}
			}
		}
		for cause, names := range byCause {
			byCause[cause] = distinct(names)
		}
		out = append(out, loss{hosts, p.volumesOf(distinct(targets)), distinct(gateways), byCause, stalled})
	}
	return out
}

// causes says why the paths were lost.
func (l loss) causes() string {
	var out []string
	say := func(cause, singular, plural string) {
		if names := l.byCause[cause]; len(names) > 0 {
			out = append(out, fmt.Sprintf(one(len(names), singular, plural), format.Few(names, listMax)))
		}
	}
	say(apistate.PathGatewayDown, "gateway %s is down", "gateways %s are down")
	say(apistate.PathNoLink, "the portal at gateway %s has no link", "the portals at gateways %s have no link")
	say(apistate.PathTimeout, "the session at gateway %s has timed out", "the sessions at gateways %s have timed out")
	if len(l.stalled) > 0 {
		out = append(out, l.stalledLinks())
	}
	return strings.Join(out, ", and ")
}

// hostProblems raises the alarms about hosts that have lost a path. down are the gateways that are reported as down.
func (p *problems) hostProblems(down []string) {
	last := func(l *metav1.LostPath) bool {
		return l.GetLast() && (l.GetCause() != apistate.PathGatewayDown || slices.Contains(down, l.GetGateway()))
	}
	for _, l := range p.losses(last) {
		p.raise(alarm.HostWithoutPath, alarm.With{
			"hosts":   p.hostsPhrase(l.hosts, "Host %s has lost its", "Hosts %s have lost their"),
			"volumes": one(len(l.volumes), "volume ", "volumes ") + format.Few(l.volumes, listMax),
			"cause":   l.causes(),
		})
		p.aboutHosts(l.hosts, l.volumes, l.gateways)
		p.advise(p.lastPathRemedy(l))
	}
	// The alarm of a gateway or a portal covers the other causes.
	for _, l := range p.losses(func(l *metav1.LostPath) bool { return !l.GetLast() && isHostSide(l) }) {
		gateways := one(len(l.gateways), "gateway ", "gateways ") + format.Few(l.gateways, listMax)
		event := "stopped responding at " + gateways + ", without a logout"
		if len(l.stalled) > 0 {
			event = "lost a path at " + gateways + ": " + l.causes()
		}
		p.raise(alarm.PathLost, alarm.With{
			"hosts":   p.hostsPhrase(l.hosts, "Host %s has", "Hosts %s have"),
			"volumes": one(len(l.volumes), "volume ", "volumes ") + format.Few(l.volumes, listMax),
			"event":   event,
		})
		p.aboutHosts(l.hosts, l.volumes, l.gateways)
		p.advise(l.stallRemedy())
	}
}

// lastPathRemedy returns the remedy for hosts without a path. It is empty if the general one applies.
func (p *cluster) lastPathRemedy(l loss) action.Remedy {
	switch {
	case len(l.byCause[apistate.PathNoLink]) > 0:
		return p.linkRemedy(l.byCause[apistate.PathNoLink]...)
	case len(l.stalled) > 0:
		return l.stallRemedy()
	case len(l.byCause[apistate.PathGatewayDown]) == 0:
		return action.Remedy{
			action.Words("Check that the host is running, and the cables and switches between it and the gateways."),
			action.Words("If it was switched off, the alarm ends when it logs in again, when you unbind its volumes, or after a day."),
		}
	case !slices.ContainsFunc(p.Cluster.Gateways, func(g topology.Gateway) bool { return g.Announced() && slices.Contains(l.gateways, g.Name) }):
		return action.Remedy{
			action.Words("Bring the gateway back."),
			action.Format("If its machine is lost, fence each guest before you start it elsewhere (%s, A lost hypervisor).",
				action.Manual("docs/libvirt.md")),
		}
	}
	return nil
}

// volumesOf returns the names of the volumes that some targets map. targets must be sorted.
func (p *cluster) volumesOf(targets []string) (out []string) {
	for _, t := range p.Catalog.Targets {
		if _, ok := slices.BinarySearch(targets, t.IQN); ok {
			for _, l := range p.LUNs(t) {
				out = append(out, l.GetVolume())
			}
		}
	}
	return distinct(out)
}

// readable returns the hosts of some initiators, each once: by their readable names, where they have one.
func (p *cluster) readable(initiators []string) (hosts []string) {
	seen := map[string]bool{}
	for _, initiator := range initiators {
		if host := cmp.Or(p.HostName(initiator), initiator); !seen[host] {
			seen[host] = true
			hosts = append(hosts, host)
		}
	}
	return hosts
}
