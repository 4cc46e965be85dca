package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// hostsHelp describes the flags that groupFlags.register adds.
const hostsHelp = `A host is its initiator name (IQN), optionally with a readable name as NAME=IQN.
Sessions and alarms show that name, and commands accept it in place of the IQN.
--hosts-file has one host in each line, and comments that begin with #. It can
also be a table from a spreadsheet or Export-Csv. With more than two columns, it
needs a header, such as Host,Rack,IQN. Either all hosts are added, or none.`

// groupFlags are the flags with which "target create" and "target allow" add hosts.
type groupFlags struct {
	hosts    []string
	file     string
	chap     chapFlags
	generate bool
	shared   bool
}

func (f *groupFlags) register(c *cobra.Command) {
	c.Flags().StringArrayVar(&f.hosts, "host", nil, "a host, as `[NAME=]IQN`; can be repeated")
	c.Flags().StringVar(&f.file, "hosts-file", "", "read the hosts from `FILE`, or - for stdin")
	f.chap.register(c)
	c.Flags().BoolVar(&f.chap.long, "long-secrets", false, "allow secrets longer than 16 bytes, which Windows does not support")
	c.Flags().StringVar(&f.chap.mutualUser, "mutual-user", "", "`USER` name of the target for mutual CHAP")
	c.Flags().StringVar(&f.chap.mutualSecretFile, "mutual-secret-file", "", "read the target's secret (12 to 16 bytes, different from the initiator's) from `FILE`")
}

// given reports whether the flags name hosts.
func (f *groupFlags) given() bool { return len(f.hosts) > 0 || f.file != "" }

// request reads the files that the flags name, and returns the request for a target. t is nil for a new one.
func (f *groupFlags) request(ctx context.Context, inv *invocation, target string, t *metav1.Target) (*metav1.AllowHostsRequest, error) {
	if f.file == "-" && slices.Contains([]string{f.chap.secretFile, f.chap.oldSecretFile, f.chap.mutualSecretFile}, "-") {
		return nil, errors.New("the hosts and a secret cannot both come from stdin: put one of them into a file")
	}
	hosts, err := distinctHosts("host", f.hosts)
	if err != nil {
		return nil, err
	}
	named := collect(hosts, adminapi.ParseHost)
	for _, h := range named {
		if err := adminapi.CheckInitiator(h.GetInitiator(), t); err != nil {
			return nil, fmt.Errorf("--host: %w", err)
		}
	}
	listed, err := inv.readHosts(f.file, t)
	if err != nil {
		return nil, fmt.Errorf("--hosts-file: %w", err)
	}
	access, err := f.chap.read(ctx)
	if err != nil {
		return nil, err
	}
	c := access("").Initiator
	return &metav1.AllowHostsRequest{
		Iqn: target, Hosts: append(named, listed...),
		NoChap: f.chap.none, GenerateChap: f.generate, LongSecrets: f.chap.long,
		Credentials: &metav1.BindingCredentials{
			ChapUser: c.GetChapUser(), ChapSecret: c.GetChapSecret(), ChapOldSecret: c.GetChapOldSecret(),
			MutualUser: c.GetMutualUser(), MutualSecret: c.GetMutualSecret(),
		},
	}, nil
}

// readHosts reads a list of hosts for t from the named file, or from stdin for "-". It returns none if name is empty.
func (inv *invocation) readHosts(name string, t *metav1.Target) ([]*metav1.Host, error) {
	if name == "" {
		return nil, nil
	}
	text, err := readText(name, inv.command.InOrStdin())
	if err != nil {
		return nil, err
	}
	if lines := adminapi.CommentedHosts(text); len(lines) > 0 {
		inv.Err.Note("The host in line %s of the hosts file is skipped, because # begins a comment.", format.Few(collect(lines, strconv.Itoa), 10))
	}
	return adminapi.ParseHosts(text, t)
}

func targetCreate() *cobra.Command {
	f := &groupFlags{}
	c := newCommand("create TARGET", "Create a target, such as a host group for a cluster of hypervisors", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			return inv.createTarget(ctx, args[0], f)
		})
	c.Long = c.Short + `.

All hosts of a target see all its volumes, under the same LUNs. TARGET is a
short name of letters, digits and hyphens, from which the iSCSI name is derived,
or an iSCSI name. Every command accepts both.

` + hostsHelp + `

Each host gets a generated CHAP secret of its own, which "ashlar target script"
puts into the host's script. To choose one secret for all hosts instead, specify
--chap-user and --chap-secret-file. To use none, specify --no-chap.`
	c.Example = "  ashlar target create esx --host esx01=iqn.1998-01.com.vmware:esx01 --host esx02=iqn.1998-01.com.vmware:esx02\n" +
		"  ashlar target create esx --hosts-file hosts.txt\n" +
		"  ashlar target create iqn.2026-12.com.example:vm-1"
	f.register(c)
	return c
}

// createTarget creates a target with the hosts in f, and prints it.
func (inv *invocation) createTarget(ctx context.Context, target string, f *groupFlags) error {
	t, err := f.create(ctx, inv, target)
	if err != nil {
		return err
	}
	if err := inv.printTarget(t, nil); err != nil {
		return err
	}
	if f.given() || t.GetName() != "" {
		inv.noteNextStep(t, t.GetInitiators())
	}
	return nil
}

// create creates a target with the hosts that the flags name.
func (f *groupFlags) create(ctx context.Context, inv *invocation, target string) (*metav1.Target, error) {
	if !f.given() {
		if f.chap != (chapFlags{}) {
			return nil, errors.New("CHAP is a setting of each host: add --host or --hosts-file, or omit the CHAP flags")
		}
		return inv.Admin.CreateTarget(ctx, &metav1.CreateTargetRequest{Iqn: target})
	}
	q, err := f.request(ctx, inv, target, nil)
	if err != nil {
		return nil, err
	}
	q.Create = true
	return inv.Admin.AllowHosts(ctx, q)
}

func targetAllow() *cobra.Command {
	var initiators []string
	f := &groupFlags{}
	c := newCommand("allow TARGET --host [NAME=]IQN", "Allow hosts to access a target", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			switch {
			case len(initiators) > 0 && (f.given() || f.generate):
				return errors.New("--initiator excludes --host, --hosts-file and --generate-chap: specify all hosts with --host")
			case len(initiators) > 0:
				return inv.allowInitiators(ctx, args[0], initiators, f)
			case f.given():
				return inv.allowHosts(ctx, args[0], f)
			}
			return errors.New("specify the hosts with --host, --hosts-file or --initiator")
		})
	c.Long = c.Short + `.

This adds the hosts to the target's access list (ACL, LUN masking).

` + hostsHelp + `

Without CHAP flags, a new --host gets the credentials that all other hosts of the
target have in common, which may be none, and otherwise a generated secret. A new
--initiator gets a generated secret, and * gets none. A host that is already
allowed keeps the credentials that you omit: its own, and those for mutual CHAP.
To remove them, use --no-chap.

The command asks for confirmation if a hosts file, or a list with new hosts,
would replace the credentials of a host that is already allowed. It also asks
before it adds * to named hosts. Without a terminal it refuses, unless you
specify --yes.`
	c.Example = "  ashlar target allow esx --host esx17=iqn.1998-01.com.vmware:esx17\n" +
		"  ashlar target allow iqn.2026-12.com.example:vm-1 --initiator '*' --chap-user vm-1 --chap-secret-file secret.txt"
	f.register(c)
	addYesFlag(c)
	c.Flags().BoolVar(&f.shared, "shared", false, sharedUsage)
	c.Flags().BoolVar(&f.generate, "generate-chap", false, "give each host a generated CHAP secret, unless it has one")
	c.Flags().StringArrayVar(&initiators, "initiator", nil, "iSCSI `NAME` of an initiator, or * for any; can be repeated")
	c.Flags().StringVar(&f.chap.oldSecretFile, "chap-old-secret-file", "", "read the previous secret from `FILE`; it stays valid until the initiator uses the new one")
	return c
}

// allowHosts adds the hosts in f to a target, and prints the target.
func (inv *invocation) allowHosts(ctx context.Context, target string, f *groupFlags) error {
	before, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: target})
	if err != nil {
		return err
	}
	q, err := f.request(ctx, inv, target, before)
	if err != nil {
		return err
	}
	isNew := func(h *metav1.Host) bool { return adminapi.FindHost(before, h.GetInitiator()) == nil }
	onlyMembers := f.file == "" && !slices.ContainsFunc(q.GetHosts(), isNew) // then CHAP flags can only be meant for them
	q.Shared = f.shared
	var t *metav1.Target
	err = inv.withConsent(ctx, harm{Answer: "yes"}, func(ctx context.Context, confirmed bool) (err error) {
		q.Confirmed = new(confirmed || onlyMembers)
		t, err = inv.Admin.AllowHosts(ctx, q)
		return err
	})
	if err != nil {
		return err
	}
	var hosts []*metav1.Initiator
	for _, h := range q.GetHosts() {
		now := adminapi.FindHost(t, h.GetInitiator())
		if now == nil { // the request has renamed it, or it has this name in another target
			now = adminapi.FindHost(t, h.GetName())
		}
		if now == nil || slices.Contains(hosts, now) {
			continue
		}
		hosts = append(hosts, now)
		old := adminapi.FindHost(before, now.GetName())
		inv.warnOfChange(adminapi.HostName(now), adminapi.Change{CHAPRemoved: old.GetChapUser() != "" && now.GetChapUser() == ""})
		switch {
		case old == nil || now.GetChapRotating():
		case !old.GetChapGenerated() && now.GetChapGenerated():
			inv.Err.Note("%s has a new CHAP secret. Run its script now: its sessions continue, but cannot reconnect until then.", adminapi.HostName(now))
		case q.GetCredentials().GetChapSecret() != "": // the reply does not say whether it differs
			inv.Err.Note("If this CHAP secret is new to %s, run its script now: its sessions continue, but cannot reconnect with another one.",
				adminapi.HostName(now))
		}
	}
	if err := inv.printTarget(t, nil); err != nil {
		return err
	}
	inv.noteNextStep(t, hosts)
	return nil
}

// newSecretRemedy says how a host of a target gets its new secret.
func (inv *invocation) newSecretRemedy(t *metav1.Target) string {
	if strings.HasPrefix(t.GetIqn(), adminapi.BindingPrefix) {
		return "Store the new secret on the host, and log in again, one path at a time."
	}
	return "Run on the host the script for its SYSTEM (linux, esxi or windows): " +
		inv.commandLine("ashlar target script "+action.Quote(adminapi.TargetName(t))+" --system SYSTEM --dir scripts")
}

// noteNextStep says what a target still lacks, or else how to connect some of its hosts.
func (inv *invocation) noteNextStep(t *metav1.Target, hosts []*metav1.Initiator) {
	command := func(verb, rest string) string {
		return inv.commandLine("ashlar target " + verb + " " + action.Quote(adminapi.TargetName(t)) + " " + rest)
	}
	const script = "Next, run on %s the script for its SYSTEM (linux, esxi or windows): %s"
	switch {
	case len(t.GetInitiators()) == 0:
		inv.Err.Note("Next, add hosts: %s", command("allow", "--host NAME=IQN"))
	case len(t.GetLuns()) == 0:
		inv.Err.Note("Next, add volumes: %s", command("map", "VOLUME..."))
	case len(hosts) == 1:
		host := adminapi.HostName(hosts[0])
		inv.Err.Note(script, host, command("script", "--host "+action.Quote(host)+" --system SYSTEM"))
	default:
		inv.Err.Note(script, "each host", command("script", "--system SYSTEM --dir scripts"))
	}
}

// allowInitiators adds initiators to a target's access list one by one, and prints the target.
func (inv *invocation) allowInitiators(ctx context.Context, target string, initiators []string, f *groupFlags) error {
	initiators, err := distinctHosts("initiator", initiators)
	if err != nil {
		return err
	}
	access, err := f.chap.read(ctx)
	if err != nil {
		return err
	}
	t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: target})
	if err != nil {
		return err
	}
	before := t
	err = inv.forEachHost(ctx, initiators, func(ctx context.Context, initiator string) error {
		return inv.withConsent(ctx, harm{Answer: "yes"}, func(ctx context.Context, confirmed bool) error {
			q := access(initiator)
			q.Shared = f.shared
			q.Confirmed = confirmed
			next, change, err := adminapi.Allow(ctx, inv.Admin, t, q)
			if err != nil {
				return err
			}
			t = next
			inv.warnOfChange(initiator, change)
			return nil
		})
	})
	err = inv.printTarget(t, err)
	for _, i := range t.GetInitiators() {
		if i.GetChapGenerated() && adminapi.FindHost(before, i.GetName()) == nil {
			inv.Err.Note("%s has a generated CHAP secret. The script for its SYSTEM (linux, esxi or windows) has it: %s", i.GetName(),
				inv.commandLine("ashlar target script "+action.Quote(adminapi.TargetName(t))+" --host "+action.Quote(i.GetName())+" --system SYSTEM"))
		}
	}
	return err
}

func targetDeny() *cobra.Command {
	var hosts, initiators []string
	denied := func(ctx context.Context, inv *invocation, target string) ([]string, error) {
		if len(hosts)+len(initiators) == 0 {
			return nil, errors.New("specify the hosts with --host or --initiator")
		}
		stored, err := inv.invisibleNames(ctx, target, slices.Concat(hosts, initiators))
		if err != nil {
			return nil, err
		}
		isStored := func(name string) bool { return stored[name] != "" }
		checked, err := distinctHosts("host", slices.DeleteFunc(slices.Clone(hosts), isStored))
		if err != nil {
			return nil, err
		}
		checked, err = distinctHosts("initiator", append(checked, slices.DeleteFunc(slices.Clone(initiators), isStored)...))
		return append(checked, slices.Compact(slices.Sorted(maps.Values(stored)))...), err
	}
	c := newCommand("deny TARGET --host NAME", "Revoke the access of hosts to a target", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			all, err := denied(ctx, inv, args[0])
			if err != nil {
				return err
			}
			return inv.deny(ctx, args[0], all)
		})
	c.Long = c.Short + ".\n\n" + hostsQuestionHelp
	c.Example = "  ashlar target deny esx --host esx17\n" +
		"  ashlar target deny iqn.2026-12.com.example:vm-1 --initiator iqn.1991-05.com.microsoft:host-1"
	c.Flags().StringArrayVar(&hosts, "host", nil, "readable `NAME` or IQN of a host; can be repeated")
	c.Flags().StringArrayVar(&initiators, "initiator", nil, "iSCSI `NAME` of an initiator, or * for the wildcard entry; can be repeated")
	addYesFlag(c)
	return c
}

// invisibleNames maps those names that stand for a target's entries with invisible characters to the stored names. Such an entry
// can be named as it is stored, or as it is displayed.
func (inv *invocation) invisibleNames(ctx context.Context, target string, names []string) (map[string]string, error) {
	stored := map[string]string{}
	if !strings.Contains(format.Escape(strings.Join(names, "")), `\`) {
		return stored, nil
	}
	t, err := inv.Admin.ShowTarget(ctx, &metav1.ShowTargetRequest{Iqn: target})
	for _, i := range t.GetInitiators() {
		for _, name := range names {
			if strings.EqualFold(format.Escape(name), format.Escape(i.GetName())) {
				stored[name] = i.GetName()
			}
		}
	}
	return stored, err
}

// deny removes hosts from a target's access list, and prints the target.
func (inv *invocation) deny(ctx context.Context, target string, hosts []string) error {
	var t *metav1.Target
	err := inv.forEachHost(ctx, hosts, func(ctx context.Context, host string) error {
		return inv.takeFromHosts(ctx, harm{Answer: "yes"}, func(ctx context.Context, confirmed bool) error {
			next, err := inv.Admin.DenyInitiator(ctx, &metav1.DenyInitiatorRequest{Iqn: target, Initiator: host, Confirmed: &confirmed})
			if err == nil {
				t = next
			}
			return err
		})
	})
	if err != nil {
		inv.warnPendingRevocation(t.GetPendingGateways(), t.GetPendingCopysets())
	}
	return inv.printTarget(t, err)
}
