// Package complete lets the shell complete arguments and flags of the administrator's commands with names from the
// cluster.
package complete

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/contexts"
	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/typed"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// completeTimeout bounds the wait for names after the tabulator key.
const completeTimeout = 2 * time.Second

// services are the services that know names.
type services struct {
	metav1.AdminClient
	metav1.TrustClient
}

// lister returns the possible values of an argument after args. A value may have a description behind a tabulator.
type lister func(ctx context.Context, a services, args []string) ([]string, error)

// known are the first arguments with values from the cluster, by the word in the usage line.
var known = map[string]lister{
	"NAME": volumeNames, "IQN": targetNames, "GATEWAY": gatewayNames, "ID": chunkserverIDs, "COPYSET": copysetIDs,
	"NAME|ID": deletedVolumes, "MACHINE": machineNames, "USER": userNames, "CONTEXT": contextNames,
	"VOLUME": volumeNames, "[VOLUME]": volumeNames, "VOLUME[,VOLUME...]": volumeNames, "[VOLUME[,VOLUME...]]": volumeNames,
	"VOLUME@NAME": snapshotNames, "VOLUME[,VOLUME...]@NAME": snapshotNames,
	"SETTING": fixed("access", "encrypt-data"),
}

// knownFlags are the flags with such values, by command and name, or by name alone.
var knownFlags = map[string]lister{
	"volume": volumeNames, "target": targetNames, "gateway": gatewayNames,
	"deny initiator": initiatorNames, "unmap lun": luns, "unbind from": boundTo, "replace-peer peer": peerIDs, "replace-peer to": chunkserverIDs,
	"diff from": snapshotsOf, "diff to": snapshotsOf, "rollback to": snapshotsOf, "create format": fixed("raw", "qcow2"),
	"commands": fixed("linux", "windows", "esxi", "qemu"), "output": fixed("table", "json"), "context": contextNames,
	"role": fixed("viewer", "operator", "admin"), "roles": fixed("metaserver", "chunkserver", "gateway"),
}

func fixed(values ...string) lister {
	return func(context.Context, services, []string) ([]string, error) { return slices.Clone(values), nil }
}

func machineNames(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListMachines(ctx, &metav1.ListMachinesRequest{})
	return collect(r.GetMachines(), (*metav1.Machine).GetName), err
}

func userNames(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListUsers(ctx, &metav1.ListUsersRequest{})
	return collect(r.GetUsers(), (*metav1.User).GetName), err
}

func contextNames(context.Context, services, []string) ([]string, error) {
	f, err := contexts.Load()
	if err != nil {
		return nil, err
	}
	return f.Names(), nil
}

func volumeNames(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	return collect(r.GetVolumes(), (*metav1.Volume).GetName), err
}

func snapshotNames(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{})
	return collect(r.GetSnapshots(), func(s *metav1.Snapshot) string { return s.GetVolume() + "@" + s.GetName() }), err
}

// snapshotsOf returns the names of a volume's snapshots. A list of one volume would wait for their space.
func snapshotsOf(ctx context.Context, a services, args []string) (names []string, err error) {
	all, err := snapshotNames(ctx, a, nil)
	for _, s := range all {
		if name, ok := strings.CutPrefix(s, first(args)+"@"); ok {
			names = append(names, name)
		}
	}
	return names, err
}

// deletedVolumes returns the names of deleted volumes. Volumes with equal names are listed by id.
func deletedVolumes(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: true})
	same := map[string]int{}
	for _, v := range r.GetVolumes() {
		same[v.GetName()]++
	}
	return collect(r.GetVolumes(), func(v *metav1.Volume) string {
		if same[v.GetName()] > 1 {
			return fmt.Sprintf("%d\t%s", v.GetId(), v.GetName())
		}
		return fmt.Sprintf("%s\t%d", v.GetName(), v.GetId())
	}), err
}

func targetNames(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListTargets(ctx, &metav1.ListTargetsRequest{})
	return collect(r.GetTargets(), (*metav1.Target).GetIqn), err
}

func gatewayNames(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	return collect(r.GetGateways(), (*metav1.Gateway).GetName), err
}

func chunkserverIDs(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	return collect(r.GetChunkservers(), func(c *metav1.Chunkserver) string { return fmt.Sprintf("%d\t%s", c.GetId(), c.GetAddress()) }), err
}

func copysetIDs(ctx context.Context, a services, _ []string) ([]string, error) {
	r, err := a.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
	return collect(r.GetCopysets(), func(c *metav1.Copyset) string { return strconv.FormatUint(c.GetId(), 10) }), err
}

func initiatorNames(ctx context.Context, a services, args []string) ([]string, error) {
	t, err := a.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: first(args)})
	return collect(t.GetInitiators(), (*metav1.Initiator).GetName), err
}

func luns(ctx context.Context, a services, args []string) ([]string, error) {
	t, err := a.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: first(args)})
	return collect(t.GetLuns(), func(l *metav1.LUN) string { return fmt.Sprintf("%d\t%s", l.GetLun(), l.GetVolume()) }), err
}

func boundTo(ctx context.Context, a services, args []string) ([]string, error) {
	v, err := a.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: first(args)})
	var out []string
	for _, m := range v.GetMappedTo() {
		iqn, _, _ := strings.Cut(m, "/")
		names, err := initiatorNames(ctx, a, []string{iqn})
		if err != nil {
			return nil, err
		}
		out = append(out, names...)
	}
	return out, err
}

func peerIDs(ctx context.Context, a services, args []string) ([]string, error) {
	id, err := strconv.ParseUint(first(args), 10, 64)
	if err != nil {
		return nil, err
	}
	c, err := a.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: id})
	return collect(c.GetPeers(), func(p *metav1.Peer) string {
		return fmt.Sprintf("%d\ton chunkserver %d", p.GetId(), p.GetChunkserver())
	}), err
}

// first returns the first argument, or an empty text.
func first(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

func collect[T any](list []T, name func(T) string) []string {
	out := make([]string, 0, len(list))
	for _, e := range list {
		out = append(out, name(e))
	}
	return out
}

// Dial makes a client for the metaservers in the flags of a command.
type Dial func(*cobra.Command) (*metaclient.Client, error)

// Verb adds completion for the first argument and for the flags of a command, which must have all its flags by then.
// Only arguments and flags for files are completed with the files of the directory.
func Verb(c *cobra.Command, dial Dial) {
	c.ValidArgsFunction = cobra.NoFileCompletions
	words := strings.Fields(c.Use)
	if len(words) > 1 && words[1] == "FILE" {
		c.ValidArgsFunction = nil
	}
	if len(words) > 1 && (words[0] != "create" || strings.HasPrefix(words[1], "VOLUME")) && words[0] != "add" {
		l := known[words[1]]
		if l == nil {
			l = known[strings.SplitN(words[1], "|", 2)[0]]
		}
		if l != nil {
			c.ValidArgsFunction = func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
				if len(args) == 1 && len(words) > 2 && words[2] == "FILE" {
					return nil, cobra.ShellCompDirectiveDefault
				}
				if len(args) > 0 {
					return nil, cobra.ShellCompDirectiveNoFileComp
				}
				return dial.propose(c, l, args, begun)
			}
		}
	}
	c.Flags().VisitAll(func(f *pflag.Flag) {
		l := knownFlags[f.Name]
		if own := knownFlags[c.Name()+" "+f.Name]; own != nil {
			l = own
		}
		values := cobra.NoFileCompletions
		switch {
		case strings.HasSuffix(f.Name, "-file"), f.Name == "identity-dir", f.Name == "config":
			return
		case l != nil:
			values = func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
				return dial.propose(c, l, args, begun)
			}
		}
		_ = c.RegisterFlagCompletionFunc(f.Name, values) // it fails only for an unknown flag
	})
}

// plainWord matches the names that are proposed. Hosts and daemons choose their own names, and the completion script of a shell
// may expand what it gets.
var plainWord = regexp.MustCompile(`^[\pL\pN_.:@/+\-]+$`)

func (dial Dial) propose(c *cobra.Command, l lister, args []string, begun string) ([]string, cobra.ShellCompDirective) {
	client, err := dial(c)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer client.Close() //nolint:errcheck // nothing is lost
	parent := c.Context()
	if parent == nil {
		parent = context.Background()
	}
	ctx, cancel := context.WithTimeout(parent, completeTimeout)
	defer cancel()
	all, err := l(ctx, services{client.Admin(), client.Trust()}, args)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	out := all[:0]
	for _, n := range all {
		name, description, described := strings.Cut(n, "\t")
		if strings.HasPrefix(name, begun) && plainWord.MatchString(name) {
			if described {
				name += "\t" + typed.Escape(description)
			}
			out = append(out, name)
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}
