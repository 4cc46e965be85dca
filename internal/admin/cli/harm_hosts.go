package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// hostsShown limits the number of hosts named in a warning.
const hostsShown = 10

// hostsQuestionHelp ends the help of a command that can cut off hosts.
const hostsQuestionHelp = `If hosts that are logged in are affected, the command names them. On a terminal
it then asks for confirmation; a script continues.`

// hostsHarm returns the harm of taking something from hosts of a target. loss describes it, and loses selects the hosts
// by their initiator names. A host whose paths are down counts as logged in, because it waits for them.
func (inv *invocation) hostsHarm(ctx context.Context, target, loss string, loses func(initiator string) bool) (harm, error) {
	h := harm{Answer: "yes"}
	r, err := inv.Admin.ListSessions(ctx, &metav1.ListSessionsRequest{Target: target})
	if isOutage(err) {
		return h, err
	}
	if err != nil {
		h.Effects = []string{fmt.Sprintf("hosts that are logged in lose %s, and they cannot be listed: %s", loss, status.Convert(err).Message())}
		return h, nil
	}
	hosts := slices.Concat(collect(r.GetSessions(), (*metav1.Session).GetInitiator), collect(r.GetLostPaths(), (*metav1.LostPath).GetInitiator))
	hosts = slices.DeleteFunc(hosts, func(host string) bool { return !loses(host) })
	if len(hosts) == 0 {
		return h, nil
	}
	readable := map[string]string{}
	for _, s := range r.GetSessions() {
		readable[s.GetInitiator()] = s.GetHost()
	}
	hosts = collect(hosts, func(initiator string) string { return cmp.Or(readable[initiator], initiator) })
	slices.Sort(hosts)
	h.Effects = []string{fmt.Sprintf("these hosts are logged in, and lose %s: %s", loss, format.Few(slices.Compact(hosts), hostsShown))}
	h.Safer = []string{"Their I/O fails, and data in their caches is lost. To avoid that, first unmount and log out there. To check: " +
		inv.commandLine("ashlar session list --target "+action.Quote(target))}
	return h, nil
}

func everyHost(string) bool { return true }

// onlyOutage returns the error of a lookup if no metaserver has responded. The command itself explains any other.
func onlyOutage(err error) error {
	if isOutage(err) {
		return err
	}
	return nil
}

// unbindHarm returns the harm of unbinding a volume from some hosts, or from all if from is empty.
func (inv *invocation) unbindHarm(ctx context.Context, volume string, from []string) (harm, error) {
	from, err := distinctHosts("from", from)
	if err != nil {
		return harm{}, err
	}
	v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
	if err != nil {
		return harm{}, err
	}
	h, err := inv.hostsHarm(ctx, adminapi.BindingTarget(v), "the volume "+v.GetName(), func(initiator string) bool {
		return len(from) == 0 || containsFold(from, initiator) || containsFold(from, adminapi.HostOf(v, initiator))
	})
	if len(from) == 0 && len(v.GetBindings()) > 1 {
		h.Safer = append(h.Safer, "To unbind only one host: "+inv.commandLine("ashlar volume unbind "+action.Quote(v.GetName())+" --from HOST"))
	}
	return h, err
}

// denyHarm returns the harm of removing hosts from a target's access list.
func (inv *invocation) denyHarm(ctx context.Context, target string, hosts []string) (harm, error) {
	t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: target})
	if err != nil {
		return harm{}, onlyOutage(err)
	}
	denied := collect(hosts, func(host string) string { return adminapi.FindHost(t, host).GetName() })
	before := collect(t.GetInitiators(), (*metav1.Initiator).GetName)
	after := slices.DeleteFunc(slices.Clone(before), func(name string) bool { return slices.Contains(denied, name) })
	loses := func(host string) bool { return admits(before, host) && !admits(after, host) }
	return inv.hostsHarm(ctx, t.GetIqn(), "access to "+adminapi.TargetName(t), loses)
}

// unmapHarm returns the harm of removing LUNs from a target.
func (inv *invocation) unmapHarm(ctx context.Context, target string, luns []uint32) (harm, error) {
	t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: target})
	var volumes []string
	for _, l := range t.GetLuns() {
		if slices.Contains(luns, l.GetLun()) {
			volumes = append(volumes, fmt.Sprintf("%s (LUN %d)", l.GetVolume(), l.GetLun()))
		}
	}
	if len(volumes) == 0 {
		return harm{}, onlyOutage(err)
	}
	loss := "the volume " + volumes[0]
	if len(volumes) > 1 {
		loss = "the volumes " + format.List(volumes)
	}
	h, err := inv.hostsHarm(ctx, t.GetIqn(), loss, everyHost)
	if len(t.GetLuns()) > len(volumes) { // the hosts need their sessions for the other volumes
		h.Safer = []string{"Their I/O fails, and data in their caches is lost. To avoid that, first unmount and detach the disks there."}
	}
	return h, err
}

// deleteTargetHarm returns the harm of deleting a target. The cluster refuses to delete one with LUNs.
func deleteTargetHarm(ctx context.Context, inv *invocation, args []string) (harm, error) {
	t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: args[0]})
	if err != nil || len(t.GetLuns()) > 0 {
		return harm{}, onlyOutage(err)
	}
	h, err := inv.hostsHarm(ctx, t.GetIqn(), "their sessions with "+t.GetIqn(), everyHost)
	h.Safer = []string{"They keep trying to log in. To avoid that, first log out there."}
	return h, err
}

// admits reports whether an access list admits a host.
func admits(list []string, host string) bool {
	return slices.Contains(list, "*") || containsFold(list, host)
}

func containsFold(names []string, name string) bool {
	return slices.ContainsFunc(names, func(other string) bool { return strings.EqualFold(other, name) })
}
