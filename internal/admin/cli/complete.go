package cli

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/contexts"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// completeTimeout bounds the wait for names during tab completion.
const completeTimeout = 2 * time.Second

// completionClient combines the services that list names.
type completionClient struct {
	metav1.AdminClient
	metav1.TrustClient
}

// completer returns the candidates for the argument that follows args. A candidate may be followed by a tab and a
// description.
type completer func(ctx context.Context, a completionClient, args []string) ([]string, error)

// argCompleters holds the completers for a command's first argument, keyed by its placeholder in the usage line.
var argCompleters = map[string]completer{
	"NAME": volumeNames, "TARGET": targetNames, "GATEWAY": gatewayNames, "ID": chunkserverIDs, "COPYSET": copysetIDs,
	"NAME|ID": deletedVolumeNames, "MACHINE": machineNames, "USER": userNames, "CONTEXT": contextNames,
	"VOLUME": volumeNames, "[VOLUME]": volumeNames, "VOLUME[,VOLUME...]": volumeNames, "[VOLUME[,VOLUME...]]": volumeNames,
	"VOLUME@NAME": snapshotNames, "VOLUME[@NAME]": volumeOrSnapshotNames, "VOLUME[,VOLUME...]@NAME": snapshotNames,
	"CHANNEL": channelNames, "[CHANNEL]": channelNames,
	"REPOSITORY": repositoryNames, "[REPOSITORY]": repositoryNames, "BACKUP": backupNames, "JOB": jobIDs, "[ORPHAN[,ORPHAN...]]": orphanNames,
	"MACHINE...": machineNames, "METASERVER": downMetaserverNames, "POOL": poolNames, "SETTING": fixedValues("access", "encrypt-data", "metric-names"),
}

// flagCompleters holds the completers for flags, keyed by command and flag name, or by flag name alone.
var flagCompleters = map[string]completer{
	"volume": volumeNames, "target": targetNames, "gateway": gatewayNames, "pool": poolNames, "replicas": fixedValues("1", "3", "5", "7"),
	"deny host": hostNames, "script host": hostNames, "script system": fixedValues("linux", "esxi", "windows"),
	"deny initiator": initiatorNames, "unmap lun": lunNumbers, "unbind from": boundHosts, "replace-peer peer": peerIDs, "replace-peer to": chunkserverIDs,
	"salvage lost": chunkserverIDs, "limit iops": fixedValues(adminapi.NoLimit), "limit bandwidth": fixedValues(adminapi.NoLimit),
	"diff from": snapshotsOf, "diff to": snapshotsOf, "rollback to": snapshotsOf, "create format": fixedValues("raw", "qcow2"),
	"commands": fixedValues("linux", "windows", "esxi", "qemu"), "system": fixedValues("linux", "windows", "esxi", "qemu"),
	"output": fixedValues("table", "json"), "context": contextNames,
	"events machine": machineNames, "add machine": machineNames, "events kind": fixedValues(eventKinds...), "events severity": fixedValues("info", "warning", "critical"),
	"add severity": fixedValues("warning", "critical"), "smtp-tls": fixedValues("starttls", "implicit", "none"),
	"repository": repositoryNames, "schedule backup": repositoryNames, "create snapshot": snapshotsOf, "addressing": fixedValues("path", "virtual-host"),
	"role": fixedValues("viewer", "operator", "admin"), "roles": fixedValues("metaserver", "chunkserver", "gateway", "worker"),
	"default-schedule backup": repositoryNames, "restore into": volumeNames,
}

func fixedValues(values ...string) completer {
	return func(context.Context, completionClient, []string) ([]string, error) { return slices.Clone(values), nil }
}

func machineNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListMachines(ctx, &metav1.ListMachinesRequest{})
	return collect(r.GetMachines(), (*metav1.Machine).GetName), err
}

func userNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListUsers(ctx, &metav1.ListUsersRequest{})
	return collect(r.GetUsers(), (*metav1.User).GetName), err
}

func contextNames(context.Context, completionClient, []string) ([]string, error) {
	f, err := contexts.Load()
	if err != nil {
		return nil, err
	}
	return f.Names(), nil
}

func volumeNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListVolumes(ctx, &metav1.ListVolumesRequest{Brief: true})
	return collect(r.GetVolumes(), (*metav1.Volume).GetName), err
}

func snapshotNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListSnapshots(ctx, &metav1.ListSnapshotsRequest{})
	return collect(r.GetSnapshots(), func(s *metav1.Snapshot) string { return s.GetVolume() + "@" + s.GetName() }), err
}

func volumeOrSnapshotNames(ctx context.Context, a completionClient, args []string) ([]string, error) {
	volumes, err := volumeNames(ctx, a, args)
	if err != nil {
		return nil, err
	}
	snapshots, err := snapshotNames(ctx, a, args)
	return append(volumes, snapshots...), err
}

// snapshotsOf returns the names of a volume's snapshots. It filters the list of all snapshots, because listing those of
// one volume waits for their space usage.
func snapshotsOf(ctx context.Context, a completionClient, args []string) (names []string, err error) {
	all, err := snapshotNames(ctx, a, nil)
	for _, s := range all {
		if name, ok := strings.CutPrefix(s, firstArg(args)+"@"); ok {
			names = append(names, name)
		}
	}
	return names, err
}

// deletedVolumeNames returns the names of deleted volumes. Volumes that share a name are listed by ID.
func deletedVolumeNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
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

func targetNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListTargets(ctx, &metav1.ListTargetsRequest{})
	return collect(r.GetTargets(), adminapi.TargetName), err
}

func gatewayNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListGateways(ctx, &metav1.ListGatewaysRequest{})
	return collect(r.GetGateways(), (*metav1.Gateway).GetName), err
}

func chunkserverIDs(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListChunkservers(ctx, &metav1.ListChunkserversRequest{})
	return collect(r.GetChunkservers(), func(c *metav1.Chunkserver) string { return fmt.Sprintf("%d\t%s", c.GetId(), c.GetAddress()) }), err
}

func copysetIDs(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListCopysets(ctx, &metav1.ListCopysetsRequest{})
	return collect(r.GetCopysets(), func(c *metav1.Copyset) string { return strconv.FormatUint(c.GetId(), 10) }), err
}

func initiatorNames(ctx context.Context, a completionClient, args []string) ([]string, error) {
	t, err := a.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: firstArg(args)})
	return collect(t.GetInitiators(), (*metav1.Initiator).GetName), err
}

func hostNames(ctx context.Context, a completionClient, args []string) ([]string, error) {
	t, err := a.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: firstArg(args)})
	return collect(t.GetInitiators(), adminapi.HostName), err
}

func lunNumbers(ctx context.Context, a completionClient, args []string) ([]string, error) {
	t, err := a.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: firstArg(args)})
	return collect(t.GetLuns(), func(l *metav1.LUN) string { return fmt.Sprintf("%d\t%s", l.GetLun(), l.GetVolume()) }), err
}

func boundHosts(ctx context.Context, a completionClient, args []string) ([]string, error) {
	v, err := a.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: firstArg(args)})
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

func peerIDs(ctx context.Context, a completionClient, args []string) ([]string, error) {
	id, err := strconv.ParseUint(firstArg(args), 10, 64)
	if err != nil {
		return nil, err
	}
	c, err := a.ShowCopyset(ctx, &metav1.ShowCopysetRequest{Id: id})
	return collect(c.GetPeers(), func(p *metav1.Peer) string {
		return fmt.Sprintf("%d\ton chunkserver %d", p.GetId(), p.GetChunkserver())
	}), err
}

// firstArg returns the first argument, or "" if there is none.
func firstArg(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

// collect returns the result of f for each element. It never returns nil.
func collect[T, R any](list []T, f func(T) R) []R {
	out := make([]R, 0, len(list))
	for _, e := range list {
		out = append(out, f(e))
	}
	return out
}

// addCompletion sets up completion for a command's first argument and flags. Call it after all flags are defined. File
// names are offered only for arguments and flags that take a file.
func addCompletion(c *cobra.Command) {
	c.ValidArgsFunction = cobra.NoFileCompletions
	words := strings.Fields(c.Use)
	if len(words) > 1 && words[1] == "FILE" {
		c.ValidArgsFunction = nil
	}
	if len(words) > 1 && words[1] == "DIR" {
		c.ValidArgsFunction = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
	}
	if len(words) > 2 && words[2] == "LOCATION" {
		c.ValidArgsFunction = func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 1 {
				return nil, cobra.ShellCompDirectiveFilterDirs
			}
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
	}
	if len(words) > 1 && (words[0] != "create" || strings.HasPrefix(words[1], "VOLUME")) && words[0] != "add" {
		l := argCompleters[words[1]]
		if l == nil {
			l = argCompleters[strings.SplitN(words[1], "|", 2)[0]]
		}
		if l != nil {
			c.ValidArgsFunction = func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
				if len(args) == 1 && len(words) > 2 && words[2] == "FILE" {
					return nil, cobra.ShellCompDirectiveDefault
				}
				if len(args) == 1 && len(words) > 2 && words[2] == "on|off" {
					return []string{"on", "off"}, cobra.ShellCompDirectiveNoFileComp
				}
				if len(args) > 0 && len(words) > 2 && words[2] == "VOLUME..." {
					return completeNames(c, volumeNames, args, begun)
				}
				if len(args) > 0 && words[1] != "MACHINE..." {
					return nil, cobra.ShellCompDirectiveNoFileComp
				}
				return completeNames(c, l, args, begun)
			}
		}
	}
	c.Flags().VisitAll(func(f *pflag.Flag) {
		switch own := c.Name() + " " + f.Name; {
		case f.Annotations[completionAnnotation] != nil:
		case strings.HasSuffix(f.Name, "-file"), f.Name == "identity-dir", f.Name == "config":
		case flagCompleters[own] != nil:
			completeFlags(c, own, f.Name)
		case flagCompleters[f.Name] != nil:
			completeFlags(c, f.Name, f.Name)
		default:
			completeFlags(c, withNothing, f.Name)
		}
	})
}

// completionAnnotation says what a flag is completed with: a key of flagCompleters, or one of the constants below.
const completionAnnotation = "ashlar-completion"

const (
	withNothing     = "(nothing)"
	withFiles       = "(files)"
	withFileSystems = "(file systems)"
)

// completeFlags sets the completionAnnotation of flags. addCompletion does not replace it.
func completeFlags(c *cobra.Command, with string, names ...string) {
	for _, name := range names {
		_ = c.Flags().SetAnnotation(name, completionAnnotation, []string{with}) // it fails only for an unknown flag
	}
}

// registerFlagCompletions passes the completions of the flags of c and its subcommands to cobra, which keeps them in a global
// map that is never cleared. Tests run thousands of command lines in one process, so only a completion calls this.
func registerFlagCompletions(c *cobra.Command) {
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if with := f.Annotations[completionAnnotation]; with != nil {
			_ = c.RegisterFlagCompletionFunc(f.Name, flagCompletion(with[0])) // it fails only for a flag that has one
		}
	})
	for _, sub := range c.Commands() {
		registerFlagCompletions(sub)
	}
}

func flagCompletion(with string) cobra.CompletionFunc {
	switch with {
	case withNothing:
		return cobra.NoFileCompletions
	case withFiles:
		return cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)
	case withFileSystems:
		return cobra.FixedCompletions(host.FileSystems, cobra.ShellCompDirectiveNoFileComp)
	}
	return func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
		return completeNames(c, flagCompleters[with], args, begun)
	}
}

// completableName matches the names that are safe to offer. Hosts and daemons choose their own names, and a shell's
// completion script may expand what it receives.
var completableName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[\pL\pN_.:@/+\-]+$`) })

func completeNames(c *cobra.Command, l completer, args []string, begun string) ([]string, cobra.ShellCompDirective) {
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
	all, err := l(ctx, completionClient{client.Admin(), client.Trust()}, args)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	out := all[:0]
	for _, n := range all {
		name, description, described := strings.Cut(n, "\t")
		if strings.HasPrefix(name, begun) && completableName().MatchString(name) {
			if described {
				name += "\t" + format.Escape(description)
			}
			out = append(out, name)
		}
	}
	return out, cobra.ShellCompDirectiveNoFileComp
}
