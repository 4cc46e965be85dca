package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/hosts/hostscript"
)

// bindFlags are the flags of "volume bind".
type bindFlags struct {
	hosts    []string
	chap     chapFlags
	shared   bool
	force    bool
	commands string
}

func volumeBind() *cobra.Command {
	o := &bindFlags{}
	c := newCommand("bind NAME --to INITIATOR", "Give a host access to a volume and print the commands to connect", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error { return inv.bind(ctx, args[0], o) })
	c.Long = c.Short + `.

The command creates a target for the volume, maps the volume as LUN 0, and
allows the initiator. With --commands, it prints the script that connects a
Linux, Windows or ESXi host, or the options for QEMU. The script is that of
"ashlar target script", and sets up multipath if there are several portals.

A new binding gets a generated CHAP secret, unless you specify --chap-user or
--no-chap. A host has the same one for all its volumes. The output of --commands
and of -o json has it.

To see the commands again, repeat it. A host that is already bound keeps its
CHAP credentials, unless you specify new ones or --no-chap. For several hosts,
-o json prints an array.

For a cluster of hosts that share several volumes, use a host group instead of
--shared: see "ashlar target create".`
	c.Example = "  ashlar volume bind vm-1 --to iqn.1991-05.com.microsoft:host-1 --commands windows >attach.ps1"
	c.Flags().StringArrayVar(&o.hosts, "to", nil, "initiator `NAME` (IQN) of the host; can be repeated with --shared")
	o.chap.register(c)
	c.Flags().BoolVar(&o.shared, "shared", false, "allow several hosts; they must use a file system designed for shared disks")
	c.Flags().StringVar(&o.commands, "commands", "", "print only the script or the options for this `SYSTEM`: linux, windows, esxi or qemu")
	c.Flags().BoolVar(&o.force, "force", false, reuseUsage)
	requireFlag(c, "to")
	return c
}

// isBound reports whether a volume has a binding, which prevents its deletion.
func (inv *invocation) isBound(ctx context.Context, volume string) bool {
	v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
	return err == nil && slices.Contains(v.GetMappedTo(), adminapi.BindingTarget(v)+"/0")
}

// bind binds a volume to hosts, and prints the bindings.
func (inv *invocation) bind(ctx context.Context, volume string, o *bindFlags) error {
	hosts, err := distinctHosts("to", o.hosts)
	if err != nil {
		return err
	}
	if len(hosts) > 1 && !o.shared {
		return errors.New("several hosts corrupt each other's data unless they use a cluster file system: if they do, add --shared")
	}
	system := hostscript.FindSystem(o.commands)
	if o.commands != "" && system == nil {
		return fmt.Errorf("--commands %q: choose linux, windows, esxi or qemu", o.commands)
	}
	access, err := o.chap.read(ctx)
	if err != nil {
		return err
	}
	v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
	if err != nil {
		return err
	}
	var bindings []*hostscript.Binding
	err = inv.forEachHost(ctx, hosts, func(ctx context.Context, host string) error {
		q := access(host)
		q.Shared = o.shared
		q.Reuse = o.force
		b, change, err := adminapi.Bind(ctx, inv.Admin, v, q)
		if err != nil {
			return err
		}
		bindings = append(bindings, b)
		inv.warnOfChange(host, change)
		return nil
	})
	if err != nil {
		return err
	}
	if o.shared && system == nil {
		inv.Err.Note("For a cluster of hosts, a host group needs far fewer commands and sessions: see ashlar target create --help.")
	}
	if v.GetReservation() != nil {
		inv.checkReservation(ctx, volume)
	}
	return inv.printBindings(bindings, system, o.shared)
}

// printBindings prints the bindings of one volume. If system is not nil, it prints only the commands for that system.
func (inv *invocation) printBindings(bindings []*hostscript.Binding, system *hostscript.System, shared bool) error {
	last := bindings[len(bindings)-1]
	inv.warnPendingGateways(last.PendingGateways)
	if system != nil {
		inv.noteOnCommands(bindings, system)
	}
	table := func(w io.Writer) {
		if system == nil {
			writeField(w, "Volume", last.Volume)
			writeField(w, "Target", last.Target)
			writeField(w, "LUN", last.LUN)
			writeField(w, "Portals", format.List(last.Portals))
			if last.ChapSecret != "" {
				writeField(w, "CHAP", "user "+last.ChapUser+", with a generated secret (see the commands below, or -o json)")
			}
		}
		for _, b := range bindings {
			again := "ashlar volume bind " + action.Quote(b.Volume) + " --to " + action.Quote(b.Initiator)
			if shared {
				again += " --shared"
			}
			lines := b.All(func(s *hostscript.System) string { return inv.commandLine(again + " --commands " + s.Key) })
			if system != nil {
				lines = b.Commands(system)
			}
			if len(bindings) > 1 {
				lines = append([]string{"", "# On " + b.Initiator}, lines...)
			}
			for _, l := range lines {
				writeRow(w, l)
			}
		}
	}
	if len(bindings) == 1 {
		return inv.Print(last, table)
	}
	return inv.Print(bindings, table)
}

// noteOnCommands writes each remark and advice on the commands for a system once.
func (inv *invocation) noteOnCommands(bindings []*hostscript.Binding, system *hostscript.System) {
	written := map[string]bool{}
	for _, b := range bindings {
		for _, note := range []string{b.Remark(), b.Advice(system)} {
			if note != "" && !written[note] {
				written[note] = true
				inv.Err.Note("%s", note)
			}
		}
	}
}

func volumeUnbind() *cobra.Command {
	var from []string
	c := newCommand("unbind NAME", "Revoke the access of some or all hosts to a bound volume", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error { return inv.unbind(ctx, args[0], from) })
	c.Long = c.Short + `.

Unmount the volume on the host first, or data in its cache is lost. The host need
not be reachable: unless the command warns of pending copysets, nothing that the
host has sent or will send takes effect afterwards. "ashlar volume show" lists
the hosts of a volume.

` + hostsQuestionHelp
	c.Example = "  ashlar volume unbind vm-1\n  ashlar volume unbind vm-1 --from node-1"
	c.Flags().StringArrayVar(&from, "from", nil, "`NAME` of a host or of its initiator (IQN); can be repeated (default: all hosts)")
	addYesFlag(c)
	return c
}

// unboundOut is the result of unbinding some of the hosts, in JSON.
type unboundOut struct {
	Volume string `json:"volume"`
	// Unbound is the last host that was unbound. UnboundHosts has all of them, and is set only if there are several.
	Unbound      string   `json:"unbound"`
	UnboundHosts []string `json:"unbound_hosts,omitempty"`
	// Initiators and Hosts are the initiator names and the host names of the bindings that remain.
	Initiators []string `json:"initiators"`
	Hosts      []string `json:"hosts"`
}

// unbind removes the bindings of the hosts in from, or of all hosts if there are none.
func (inv *invocation) unbind(ctx context.Context, volume string, from []string) error {
	hosts, err := distinctHosts("from", from)
	if err != nil {
		return err
	}
	if len(hosts) == 0 {
		hosts = []string{""}
	}
	v, err := inv.Admin.ShowVolume(ctx, &metav1.ShowVolumeRequest{Name: volume})
	if err != nil {
		return err
	}
	for _, m := range v.GetMappedTo() {
		target, lun, _ := strings.Cut(m, "/")
		if target != adminapi.BindingTarget(v) {
			inv.Err.Note("The hosts of target %s keep their access to volume %s. To end it: %s", target, v.GetName(),
				inv.commandLine("ashlar target unmap "+target+" --lun "+lun))
		}
	}
	var r *metav1.UnbindVolumeReply
	err = inv.forEachHost(ctx, hosts, func(ctx context.Context, host string) error {
		return inv.takeFromHosts(ctx, harm{Answer: "yes"}, func(ctx context.Context, confirmed bool) error {
			next, err := adminapi.Unbind(ctx, inv.Admin, v, host, confirmed)
			if err == nil {
				r = next
			}
			return err
		})
	})
	inv.warnPendingRevocation(r.GetPendingGateways(), r.GetPendingCopysets())
	if err != nil {
		return err
	}
	if len(r.GetLeft()) == 0 {
		return inv.printDeleted("binding of volume", volume)
	}
	out := unboundOut{Volume: volume, Unbound: hosts[len(hosts)-1]}
	if len(hosts) > 1 {
		out.UnboundHosts = hosts
	}
	for _, b := range r.GetLeft() {
		out.Initiators = append(out.Initiators, b.GetInitiator())
		out.Hosts = append(out.Hosts, b.GetHost())
	}
	return inv.Print(out, func(w io.Writer) { writeField(w, "Still bound to", format.List(out.Hosts)) })
}

// bindingOut is a binding of a volume, in JSON.
type bindingOut struct {
	Host          string `json:"host"`
	Number        uint64 `json:"number"`
	Target        string `json:"target"`
	Initiator     string `json:"initiator"`
	Shared        bool   `json:"shared"`
	Note          string `json:"note,omitempty"`
	CreatedUnixMs int64  `json:"created_unix_ms,omitempty"`
	// Suspended means that the host has no access until it is bound again, after a metadata restore.
	Suspended bool `json:"suspended,omitempty"`
}

// writeBindings writes the hosts of a volume, if it has any.
func writeBindings(w io.Writer, bindings []bindingOut) {
	var hosts, suspended []string
	for _, b := range bindings {
		if b.Suspended {
			suspended = append(suspended, b.Host)
		} else {
			hosts = append(hosts, b.Host)
		}
	}
	if len(hosts) > 0 {
		writeField(w, "Bound to", format.List(hosts))
	}
	if len(suspended) > 0 {
		writeField(w, "Suspended", format.List(suspended)+" (no access since a metadata restore: see ashlar status)")
	}
}
