package hostscript

import (
	"fmt"
	"net"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// System is a host operating system or hypervisor.
type System struct {
	// Key identifies the system in flags and URLs.
	Key, Name string
	// Find is the command that shows the host's initiator name. It is empty if the name can be chosen freely.
	Find string
	// run says how to run the script or the commands.
	run string
	// script makes the script; QEMU has none. scriptSuffix ends the name of the file.
	script       func(v *scriptValues) string
	scriptSuffix string
}

// HasScript reports whether the system gets a script, and not the options for a VM.
func (s *System) HasScript() bool { return s.script != nil }

// findESXiAdapter prints the name of the software iSCSI adapter of an ESXi host, and esxiAdapter expands to it.
const (
	findESXiAdapter = "esxcli iscsi adapter list | awk '/iscsi_vmk/ {print $1}'"
	esxiAdapter     = "$(" + findESXiAdapter + ")"
)

// Systems are the systems for which commands can be generated.
var Systems = []System{
	{
		Key: "linux", Name: "Linux", Find: "cat /etc/iscsi/initiatorname.iscsi", script: linuxScript, scriptSuffix: ".sh",
		run: `Run the script on its host as root, with "sh FILE".`,
	},
	{
		Key: "windows", Name: "Windows", Find: "Start-Service MSiSCSI; (Get-InitiatorPort).NodeAddress", script: windowsScript, scriptSuffix: ".ps1",
		run: `Run the script on its host as Administrator, with "powershell -ExecutionPolicy Bypass -File FILE.ps1".`,
	},
	{
		Key: "esxi", Name: "ESXi", Find: "esxcli iscsi adapter get --adapter=" + esxiAdapter, script: esxiScript, scriptSuffix: ".sh",
		run: `Run the script in the ESXi Shell of its host, with "sh FILE".`,
	},
	{Key: "qemu", Name: "QEMU", scriptSuffix: ".txt", run: "Add the options to those of your VM."},
}

// FindSystem returns the system with the given key, or nil. "kvm" is an alias for "qemu".
func FindSystem(key string) *System {
	for i := range Systems {
		if s := &Systems[i]; strings.EqualFold(key, s.Key) || strings.EqualFold(key, "kvm") && s.Key == "qemu" {
			return s
		}
	}
	return nil
}

// printable reports whether the names in the commands have only visible characters. Quotation marks do not stop a control
// character, because the terminal acts on it before the shell does. Old metadata may have such names.
func (b *Binding) printable() bool {
	names := b.Initiator + b.ChapUser + b.mutualUser
	return format.Escape(names) == names
}

// Remark returns notes on the commands that apply to every system, or "".
func (b *Binding) Remark() string {
	if !b.printable() {
		return "There are no commands, because the name of the host or of its CHAP user has invisible characters: bind the volume with another name."
	}
	portals, out := b.usablePortals()
	switch {
	case len(b.Portals) == 0 && b.unannounced:
		return "No announced gateway is up: only a machine with a gateway of its own can attach the volume (docs/libvirt.md)."
	case len(b.Portals) == 0:
		return "No gateway is up: the host can attach the volume once a gateway is running."
	case len(portals) > 0 && len(b.down) > 0:
		out = append(out, "Gateways that are down are missing from the commands: "+format.Escape(strings.Join(b.down, ", "))+
			". When they are up, get the commands again to add their paths.")
	}
	return strings.Join(out, " ")
}

// Advice explains how to run the commands on a system. It returns "" if there are no commands.
func (b *Binding) Advice(s *System) string {
	if b.Commands(s) == nil {
		return ""
	}
	out := []string{s.run}
	if b.ChapSecret != "" {
		out = append(out, "The text has the CHAP secret: keep it from other users, and delete it afterwards.")
	}
	if s.HasScript() {
		out = append(out, s.secretNotes(b.hosts(), fromPlaceholder)...)
		if s.Key == "linux" {
			out = append(out, "In /etc/fstab, mount the volume with the _netdev option.")
		}
		return strings.Join(out, " ")
	}
	portals, _ := b.usablePortals()
	return strings.Join(append(out, qemuLogin{host: b.hosts()[0]}.notes(len(portals))...), " ")
}

// Commands returns the lines that attach the volume on a system: its script, or the options of QEMU. If there are none, Remark explains why.
func (b *Binding) Commands(s *System) []string {
	portals, _ := b.usablePortals()
	if len(portals) == 0 || !b.printable() {
		return nil
	}
	if !s.HasScript() {
		q := qemuLogin{b.Target, portals[0], b.hosts()[0]}
		return append(q.storeSecret(), q.command(&metav1.LUN{Lun: b.LUN}))
	}
	v := &scriptValues{
		target: b.Target, group: b.Volume, allow: "ashlar volume bind " + quoteShell(b.Volume) + " --to",
		portals: portals, clusterPortals: b.clusterPortals, multipath: multipathOptional, secrets: fromPlaceholder,
		hosts: b.hosts(), volumes: []*metav1.Volume{b.volume},
	}
	if len(portals)+len(b.down) == 1 {
		v.multipath = multipathUnused
	}
	return strings.Split(strings.TrimSuffix(s.script(v), "\n"), "\n")
}

func (b *Binding) hosts() []*metav1.Initiator {
	return []*metav1.Initiator{{Name: b.Initiator, ChapUser: b.ChapUser, ChapSecret: b.ChapSecret, MutualUser: b.mutualUser}}
}

// All returns the remark and the commands for all systems, as lines for display. A script is too long for that, and a
// secret does not belong there, so their place has the command that prints them.
func (b *Binding) All(printScript func(s *System) string) (out []string) {
	if r := b.Remark(); r != "" {
		out = []string{"", r}
	}
	for i := range Systems {
		switch s := &Systems[i]; {
		case b.Commands(s) == nil:
		case s.HasScript():
			out = append(out, "", s.Name+":", "# Print the script for the host:", printScript(s)+" >attach"+s.scriptSuffix)
			if s.Key == "linux" {
				out = append(out, "# To detach the volume, unmount it and run: iscsiadm -m node -T "+quoteShell(b.Target)+" --logout")
			}
		case b.ChapSecret != "":
			out = append(out, "", s.Name+":", "# Print the options for the VM:", printScript(s))
		default:
			out = slices.Concat(out, []string{"", s.Name + ":", "# " + b.Advice(s)}, b.Commands(s))
		}
	}
	return out
}

// portal is an address in the commands. port has only digits.
type portal struct{ host, port string }

// newPortal returns the portal at a valid address. It drops the zone, which is an interface of the gateway, not of the host.
func newPortal(address string) portal {
	host, port, _ := net.SplitHostPort(address)
	host, _, _ = strings.Cut(host, "%")
	return portal{host, port}
}

func (p portal) String() string { return net.JoinHostPort(p.host, p.port) }

// usablePortals returns the portals for the commands, and a remark for each one that was replaced or omitted.
func (b *Binding) usablePortals() (portals []portal, remarks []string) {
	wildcards := 0
	for i, address := range b.Portals {
		gateway := "the gateway"
		if i < len(b.gateways) {
			gateway = "gateway " + format.Escape(b.gateways[i])
		}
		if configs.Listen("portal", address) != nil { // old metadata may have any text
			remarks = append(remarks, fmt.Sprintf("The portal %q is left out, because it is not an address: correct the configuration of %s.", address, gateway))
			continue
		}
		p := newPortal(address)
		if configs.Wildcard(address) {
			wildcards++
			p.host = "GATEWAY"
			if wildcards > 1 {
				p.host += fmt.Sprint(wildcards)
			}
			remarks = append(remarks, fmt.Sprintf("%s stands for an address at which the host reaches %s.", p.host, gateway))
		}
		portals = append(portals, p)
	}
	return portals, remarks
}

// quoteShell returns text as one POSIX shell word, quoted only if necessary.
func quoteShell(text string) string { return action.QuoteUnless(text, "_.:@/-") }
