package clusterview

import (
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/action"
	"github.com/ashlar-storage/ashlar/internal/format"
	"github.com/ashlar-storage/ashlar/metaserver/internal/topology"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// lostPathsMax bounds the lost paths in the status.
	lostPathsMax = 1000
	// hostAlarmsMax bounds the hosts that get an alarm of their own. One more alarm covers the others.
	hostAlarmsMax = 10
)

// LostPaths returns the paths through gateways that are down, sorted by initiator. The gateways in stopping count as
// down too.
func (p *View) LostPaths(stopping ...uint64) (out []*metav1.LostPath) {
	since := map[uint64]int64{}
	for _, g := range p.Cluster.Gateways {
		since[g.ID] = Gateway(g).GetLastHeartbeatUnixMs()
	}
	for _, l := range p.lostPaths(stopping...) {
		if name := p.gateways[l.Gateway]; name != "" {
			out = append(out, &metav1.LostPath{Initiator: l.Initiator, Target: l.Target, Gateway: name, Last: l.Last, SinceUnixMs: since[l.Gateway]})
		}
	}
	return out
}

// lastPathsFirst returns the lost paths for the status.
func (p *View) lastPathsFirst() []*metav1.LostPath {
	var last, others []*metav1.LostPath
	for _, l := range p.lost() {
		if l.GetLast() {
			last = append(last, l)
		} else {
			others = append(others, l)
		}
	}
	return first(append(last, others...), lostPathsMax)
}

// otherPaths returns the sentence that the hosts of a gateway that is down have other paths, if it had hosts and all of
// them do.
func (p *View) otherPaths(gateway string) (text string) {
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

// stranded describes hosts that have lost their last path.
type stranded struct{ hosts, targets, gateways []string }

// hostProblems raises the alarms about hosts that have lost their last path, through the gateways that are reported as
// down.
func (p *problems) hostProblems(down []string) {
	var all []*stranded
	host := ""
	for _, l := range p.lost() {
		if !l.GetLast() || !slices.Contains(down, l.GetGateway()) {
			continue
		}
		if l.GetInitiator() != host && len(all) <= hostAlarmsMax {
			all = append(all, &stranded{})
		}
		s := all[len(all)-1]
		host = l.GetInitiator()
		s.hosts = append(s.hosts, host)
		s.targets = append(s.targets, l.GetTarget())
		s.gateways = append(s.gateways, l.GetGateway())
	}
	for _, s := range all {
		hosts := distinct(s.hosts)
		volumes := p.volumesOf(distinct(s.targets))
		gateways := distinct(s.gateways)
		p.raise(alarm.HostWithoutPath, alarm.With{
			"hosts":   fmt.Sprintf(one(len(hosts), "Host %s has lost its", "Hosts %s have lost their"), format.Few(hosts, listMax)),
			"volumes": one(len(volumes), "volume ", "volumes ") + format.Few(volumes, listMax),
			"cause":   fmt.Sprintf(one(len(gateways), "gateway %s is down", "gateways %s are down"), format.Few(gateways, listMax)),
		})
		p.out[len(p.out)-1].With["initiator"] = hosts[0] // the alarm's subject
		p.about("initiator", hosts[1:]...)
		p.about("volume", volumes...)
		p.about("gateway", gateways...)
		if !slices.ContainsFunc(p.Cluster.Gateways, func(g topology.Gateway) bool { return g.Announced() && slices.Contains(gateways, g.Name) }) {
			p.advise(action.Words("Bring the gateway back. If its machine is lost, fence each guest before you start it elsewhere (docs/libvirt.md, A lost hypervisor)."))
		}
	}
}

// volumesOf returns the names of the volumes that some targets map. targets must be sorted.
func (p *View) volumesOf(targets []string) (out []string) {
	for _, t := range p.Catalog.Targets {
		if _, ok := slices.BinarySearch(targets, t.IQN); ok {
			for _, l := range p.LUNs(t) {
				out = append(out, l.GetVolume())
			}
		}
	}
	return distinct(out)
}

// distinct sorts names in place, and removes duplicates.
func distinct(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
