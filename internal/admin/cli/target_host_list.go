package cli

import (
	"cmp"
	"context"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// hostVolumesShown bounds the volumes in a row of "target hosts".
const hostVolumesShown = 5

// clusterHostOut is a host with access to the cluster, in JSON.
type clusterHostOut struct {
	// Host is the readable name, or empty if the host has none.
	Host      string   `json:"host"`
	Initiator string   `json:"initiator"`
	Volumes   []string `json:"volumes"`
	Sessions  int      `json:"sessions"`
}

func targetHostList() *cobra.Command {
	c := newCommand("hosts", "List all hosts with their volumes", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		targets, err := inv.Admin.ListTargets(ctx, &metav1.ListTargetsRequest{})
		if err != nil {
			return err
		}
		sessions, err := inv.Admin.ListSessions(ctx, &metav1.ListSessionsRequest{})
		if err != nil {
			return err
		}
		out := collectHosts(targets.GetTargets(), sessions.GetSessions())
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "HOST", "INITIATOR", "SESSIONS", "VOLUMES")
			for _, h := range out {
				writeRow(w, format.OrDash(h.Host), h.Initiator, h.Sessions, format.OrDash(format.Few(h.Volumes, hostVolumesShown)))
			}
		})
	})
	c.Long = c.Short + `.

The list has the hosts that a volume is bound to and those of all host groups,
whether they are logged in or not. The initiator * stands for any host.
"ashlar session list" shows the paths.`
	c.Example = "  ashlar target hosts"
	return c
}

// collectHosts returns the hosts in the access lists of the targets, and those that are logged in, sorted by initiator.
func collectHosts(targets []*metav1.Target, sessions []*metav1.Session) []*clusterHostOut {
	hosts := map[string]*clusterHostOut{}
	add := func(initiator, name string, volumes []string) *clusterHostOut {
		initiator = strings.ToLower(initiator)
		if hosts[initiator] == nil {
			hosts[initiator] = &clusterHostOut{Initiator: initiator}
		}
		h := hosts[initiator]
		h.Host = cmp.Or(h.Host, name)
		h.Volumes = append(h.Volumes, volumes...)
		return h
	}
	volumesOf := map[string][]string{}
	for _, t := range targets {
		volumesOf[t.GetIqn()] = collect(t.GetLuns(), (*metav1.LUN).GetVolume)
		for _, i := range t.GetInitiators() {
			if i.GetSuspended() {
				add(i.GetName(), i.GetHost(), nil)
			} else {
				add(i.GetName(), i.GetHost(), volumesOf[t.GetIqn()])
			}
		}
	}
	for _, s := range sessions {
		if s.GetTarget() != "" { // not a discovery session
			add(s.GetInitiator(), s.GetHost(), volumesOf[s.GetTarget()]).Sessions++
		}
	}
	out := []*clusterHostOut{}
	for _, initiator := range slices.Sorted(maps.Keys(hosts)) {
		h := hosts[initiator]
		slices.Sort(h.Volumes)
		h.Volumes = orEmpty(slices.Compact(h.Volumes))
		out = append(out, h)
	}
	return out
}
