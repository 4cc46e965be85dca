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
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/inventory"
	"github.com/ashlar-storage/ashlar/metaserver/internal/names"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

// lockout has the reasons why a host cannot log in.
type lockout struct {
	// refusals are its failed attempts. outdated are the targets of its sessions whose credentials have been replaced.
	refusals []inventory.Refusal
	outdated []string
	// targets and gateways are those of both.
	targets, gateways []string
}

// lockouts returns the hosts that have access, but fail to authenticate or would do so with the credentials of a session.
func (p *problems) lockouts() map[string]*lockout {
	byHost := map[string]*lockout{}
	add := func(host, target, gateway string) *lockout {
		l := cmp.Or(byHost[host], &lockout{})
		l.targets = append(l.targets, target)
		l.gateways = append(l.gateways, gateway)
		byHost[host] = l
		return l
	}
	for _, r := range p.RecentRefusals() {
		if r.LockedOut {
			l := add(r.GetInitiator(), r.GetTarget(), r.GetGateway())
			l.refusals = append(l.refusals, r)
		}
	}
	for _, g := range p.Cluster.Gateways {
		if !g.Up {
			continue
		}
		for _, login := range p.OutdatedLogins(g.ID) {
			l := add(login.Initiator, login.Target, g.Name)
			l.outdated = append(l.outdated, login.Target)
		}
	}
	return byHost
}

// loginProblems raises an alarm for each of the first hosts that are locked out, and one for all others.
func (p *problems) loginProblems() {
	byHost := p.lockouts()
	for _, hosts := range p.hostGroups(slices.Sorted(maps.Keys(byHost))) {
		var all lockout
		for _, host := range hosts {
			l := byHost[host]
			all.refusals = append(all.refusals, l.refusals...)
			all.outdated = append(all.outdated, l.outdated...)
			all.targets = append(all.targets, l.targets...)
			all.gateways = append(all.gateways, l.gateways...)
		}
		targets := distinct(all.targets)
		cause := "the CHAP secret has changed since the login. The sessions continue, but any reconnect with the former secret will fail"
		if len(all.refusals) > 0 {
			last := all.refusals[0]
			cause = fmt.Sprintf("CHAP authentication fails. The last attempt came from %s: %s", last.GetAddress(), sentence(last.GetDetail()))
		}
		p.raise(alarm.LoginRefused, alarm.With{
			"hosts":   p.hostsPhrase(hosts, "Host %s has", "Hosts %s have"),
			"targets": one(len(targets), "target ", "targets ") + format.Few(targets, listMax),
			"cause":   cause,
		})
		p.advise(p.newSecretRemedy(distinct(all.outdated), one(len(p.readable(hosts)), "the host", "each host")))
		p.aboutHosts(hosts, p.volumesOf(targets), distinct(all.gateways))
	}
}

// newSecretRemedy says how hosts get their new secrets for some targets. It is empty if there are no targets.
func (p *problems) newSecretRemedy(targets []string, hosts string) (remedy action.Remedy) {
	bound := false
	for _, iqn := range first(targets, listMax) {
		if catalog.IsBindingTarget(iqn) {
			bound = true
			continue
		}
		remedy = append(remedy, action.Format("Print the script for linux, esxi or windows (%s), and run it on %s.",
			action.TargetScript.With(cmp.Or(names.Short(iqn), iqn)), hosts))
	}
	if bound {
		remedy = append(remedy, action.Format("Store the new secret of the bound volumes on %s, and log in again, one path at a time.", hosts))
	}
	return remedy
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
