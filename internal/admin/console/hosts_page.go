package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// volumesNamedMax is the most volumes of a target that a table names one by one.
const volumesNamedMax = 3

// targetIndex has the targets by their iSCSI names.
type targetIndex map[string]*metav1.Target

// Links returns links to the volumes of a target, or one link to the target if it has many.
func (x targetIndex) Links(iqn string) (out []piece) {
	t := x[iqn]
	if n := len(t.GetLuns()); n > volumesNamedMax {
		return []piece{{Text: fmt.Sprintf("%d volumes of %s", n, adminapi.TargetName(t)), URL: address("/target", "iqn", iqn)}}
	}
	for _, l := range t.GetLuns() {
		out = append(out, piece{Text: l.GetVolume(), URL: address("/volume", "name", l.GetVolume())})
	}
	return out
}

// Name returns the short name of a target, or else iqn.
func (x targetIndex) Name(iqn string) string { return cmp.Or(x[iqn].GetName(), iqn) }

// absentHosts returns the hosts that have access to a target and are not among the present ones, sorted by name.
func absentHosts(targets []*metav1.Target, present []*host) []*host {
	skipped := map[string]bool{"*": true}
	for _, h := range present {
		skipped[h.Name] = true
	}
	absent := map[string]*host{}
	for _, t := range targets {
		for _, i := range t.GetInitiators() {
			if skipped[i.GetName()] || i.GetSuspended() {
				continue
			}
			h := cmp.Or(absent[i.GetName()], &host{Name: i.GetName(), Absent: true})
			h.Label = cmp.Or(h.Label, i.GetHost())
			addOnce(&h.Targets, t.GetIqn())
			absent[h.Name] = h
		}
	}
	return sortedHosts(absent)
}

// hostVolume is a volume to which a host has access.
type hostVolume struct {
	*metav1.LUN
	Target *metav1.Target
}

// volumesOfHost returns the volumes of the targets that allow a host by its name, or to which it is logged in.
func volumesOfHost(targets []*metav1.Target, h *host) (out []hostVolume) {
	own := func(i *metav1.Initiator) bool { return i.GetName() == h.Name && !i.GetSuspended() }
	for _, t := range targets {
		if slices.Contains(h.Targets, t.GetIqn()) || slices.ContainsFunc(t.GetInitiators(), own) {
			for _, l := range t.GetLuns() {
				out = append(out, hostVolume{l, t})
			}
		}
	}
	return out
}

// hostsPage lists all hosts, or shows the one in the field "host" with its volumes and sessions.
func hostsPage(ctx context.Context, v *visit) (data, error) {
	name := v.Field("host")
	sessions, err := v.admin.ListSessions(ctx, &metav1.ListSessionsRequest{})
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
	index := targetIndex{}
	labels := map[string]string{}
	for _, t := range targets.GetTargets() {
		index[t.GetIqn()] = t
		for _, i := range t.GetInitiators() {
			labels[i.GetName()] = cmp.Or(labels[i.GetName()], i.GetHost())
		}
	}
	hosts := hostsOf(sessions)
	hosts = append(hosts, absentHosts(targets.GetTargets(), hosts)...)
	refused := sessions.GetRefusedLogins()
	var own []*metav1.Session
	var volumes []hostVolume
	if name != "" {
		hosts = slices.DeleteFunc(hosts, func(h *host) bool { return h.Name != name })
		for _, h := range hosts {
			volumes = volumesOfHost(targets.GetTargets(), h)
		}
		refused = slices.DeleteFunc(refused, func(r *metav1.RefusedLogin) bool { return r.GetInitiator() != name })
		own = slices.DeleteFunc(sessions.GetSessions(), func(s *metav1.Session) bool { return s.GetInitiator() != name || s.GetTarget() == "" })
	}
	markLocal(hosts, gateways.GetGateways())
	unlinked := slices.DeleteFunc(slices.Clone(gateways.GetGateways()), func(g *metav1.Gateway) bool { return !g.GetUp() || len(g.GetDownPortals()) == 0 })
	return data{
		"Hosts": paged(v, hosts), "Gateways": countIf(gateways.GetGateways(), announced), "Unlinked": unlinked, "Targets": index, "Labels": labels,
		"Refused": pagedBy(v, "refused-from", refused), "Sessions": pagedBy(v, "sessions-from", own), "Volumes": pagedBy(v, "volumes-from", volumes),
	}, nil
}
