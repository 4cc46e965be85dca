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
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// hostVolumesShown bounds the volumes in a row of "target hosts".
const hostVolumesShown = 5

// clusterHostOut is a host with access to the cluster, in JSON.
type clusterHostOut struct {
	// Host is the readable name, or empty if the host has none.
	Host string `json:"host"`
	// Initiators are all names with which the host logs in: its own first, then those of its volumes. Initiator is the first.
	Initiator  string   `json:"initiator"`
	Initiators []string `json:"initiators"`
	Volumes    []string `json:"volumes"`
	// Suspended are the other volumes to which it had access before a metadata restore.
	Suspended []string `json:"suspended,omitempty"`
	Sessions  int      `json:"sessions"`
}

// ownInitiators returns the names that are the host's own. The others pass from host to host with their volumes.
func (h *clusterHostOut) ownInitiators() []string {
	return slices.DeleteFunc(slices.Clone(h.Initiators), func(name string) bool { return h.Host != "" && strings.HasPrefix(name, iscsiname.VolumePrefix) })
}

func (h *clusterHostOut) volumesText() string {
	text := format.OrDash(format.Few(h.Volumes, hostVolumesShown))
	if len(h.Suspended) > 0 {
		text += " (suspended: " + format.Few(h.Suspended, hostVolumesShown) + ")"
	}
	return text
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
				writeRow(w, format.OrDash(h.Host), cmp.Or(strings.Join(h.ownInitiators(), ", "), "one for each volume"), h.Sessions, h.volumesText())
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

// collectHosts returns the hosts in the access lists of the targets, and those that are logged in, each once. They are sorted by
// their own initiators, and then by name.
func collectHosts(targets []*metav1.Target, sessions []*metav1.Session) []*clusterHostOut {
	names := map[string]string{}
	for _, t := range targets {
		for _, i := range t.GetInitiators() {
			names[i.GetName()] = cmp.Or(names[i.GetName()], i.GetHost())
		}
	}
	hosts := map[string]*clusterHostOut{}
	hostOf := func(initiator string) *clusterHostOut {
		key := cmp.Or(names[initiator], initiator)
		if hosts[key] == nil {
			hosts[key] = &clusterHostOut{Host: names[initiator]}
		}
		hosts[key].Initiators = append(hosts[key].Initiators, initiator)
		return hosts[key]
	}
	volumesOf := map[string][]string{}
	suspended := map[[2]string]bool{}
	for _, t := range targets {
		volumes := collect(t.GetLuns(), (*metav1.LUN).GetVolume)
		volumesOf[t.GetIqn()] = volumes
		for _, i := range t.GetInitiators() {
			h := hostOf(i.GetName())
			if i.GetSuspended() {
				suspended[[2]string{t.GetIqn(), i.GetName()}] = true
				h.Suspended = append(h.Suspended, volumes...)
			} else {
				h.Volumes = append(h.Volumes, volumes...)
			}
		}
	}
	for _, s := range sessions {
		if s.GetTarget() == "" { // a discovery session
			continue
		}
		initiator := strings.ToLower(s.GetInitiator())
		h := hostOf(initiator)
		h.Sessions++
		if !suspended[[2]string{s.GetTarget(), initiator}] {
			h.Volumes = append(h.Volumes, volumesOf[s.GetTarget()]...)
		}
	}
	for _, h := range hosts {
		h.sort()
	}
	return orEmpty(slices.SortedFunc(maps.Values(hosts), func(a, b *clusterHostOut) int {
		return cmp.Or(slices.Compare(a.ownInitiators(), b.ownInitiators()), cmp.Compare(a.Host, b.Host))
	}))
}

// sort sorts the lists, removes their duplicates, and sets Initiator.
func (h *clusterHostOut) sort() {
	distinct := func(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
	h.Volumes = orEmpty(distinct(h.Volumes))
	h.Suspended = slices.DeleteFunc(distinct(h.Suspended), func(volume string) bool { return slices.Contains(h.Volumes, volume) })
	h.Initiators = distinct(h.Initiators)
	own := h.ownInitiators()
	h.Initiators = append(own, slices.DeleteFunc(h.Initiators, func(name string) bool { return slices.Contains(own, name) })...)
	h.Initiator = h.Initiators[0]
}
