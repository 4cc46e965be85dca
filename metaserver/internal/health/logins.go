package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/apistate"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// loginProblems raises an alarm for each of the first hosts that are locked out, and one for all others.
func (p *problems) loginProblems() {
	byHost := map[string][]inventory.Refusal{}
	for _, r := range p.RecentRefusals() {
		if r.LockedOut {
			byHost[r.GetInitiator()] = append(byHost[r.GetInitiator()], r)
		}
	}
	for _, hosts := range hostGroups(slices.Sorted(maps.Keys(byHost))) {
		var targets, gateways []string
		for _, host := range hosts {
			for _, r := range byHost[host] {
				targets = append(targets, r.GetTarget())
				gateways = append(gateways, r.GetGateway())
			}
		}
		targets = distinct(targets)
		last := byHost[hosts[0]][0]
		p.raise(alarm.LoginRefused, alarm.With{
			"hosts":   fmt.Sprintf(one(len(hosts), "Host %s has", "Hosts %s have"), format.Few(p.readable(hosts), listMax)),
			"targets": one(len(targets), "target ", "targets ") + format.Few(targets, listMax),
			"address": last.GetAddress(), "cause": sentence(last.GetDetail()),
		})
		p.aboutHosts(hosts, p.volumesOf(targets), distinct(gateways))
	}
}

// loginNotes adds a note about the refused logins that have no alarm, because anyone can cause them.
func (p *cluster) loginNotes(out *metav1.ClusterStatusReply) {
	others := slices.DeleteFunc(p.RecentRefusals(), func(r inventory.Refusal) bool {
		return r.LockedOut || r.GetReason() == apistate.RefusedDiscoveryOnly
	})
	if len(others) == 0 {
		return
	}
	count := 0
	for _, r := range others {
		count += int(r.GetCount())
	}
	last := slices.MaxFunc(others, func(a, b inventory.Refusal) int { return cmp.Compare(a.GetLastUnixMs(), b.GetLastUnixMs()) })
	addNotes(out, action.Format("%d %s refused recently. The last was that of %s to %s at gateway %s (%s). See %s.",
		count, one(count, "login was", "logins were"), cmp.Or(last.GetInitiator(), last.GetAddress()), cmp.Or(last.GetTarget(), "discovery"),
		last.GetGateway(), last.GetReason(), action.SessionList))
}
