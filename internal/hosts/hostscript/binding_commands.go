package hostscript

import (
	"fmt"
	"net"
	"slices"
	"strings"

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
	// run says where to enter the commands. multipath is the advice for more than one portal.
	run, multipath string
	commands       func(b *Binding, portals []portal) []string
	// script makes the script of a target, or is nil. runScript says how to run it, and scriptSuffix ends its file name.
	script                  func(v *scriptValues) string
	runScript, scriptSuffix string
}

// HasScript reports whether ForTarget supports the system.
func (s *System) HasScript() bool { return s.script != nil }

// findESXiAdapter prints the name of the software iSCSI adapter of an ESXi host, and esxiAdapter expands to it.
const (
	findESXiAdapter = "esxcli iscsi adapter list | awk '/iscsi_vmk/ {print $1}'"
	esxiAdapter     = "$(" + findESXiAdapter + ")"
)

// Systems are the systems for which commands can be generated.
var Systems = []System{
	{
		Key: "linux", Name: "Linux", Find: "cat /etc/iscsi/initiatorname.iscsi", commands: linuxCommands,
		run:       "Run the commands as root. In /etc/fstab, mount the volume with the _netdev option.",
		multipath: "The host gets one disk for each portal: install multipath-tools, and use the device in /dev/mapper.",
		script:    linuxScript, scriptSuffix: ".sh", runScript: `Run the script on each host as root, with "sh FILE".`,
	},
	{
		Key: "windows", Name: "Windows", Find: "Start-Service MSiSCSI; (Get-InitiatorPort).NodeAddress", commands: windowsCommands,
		run: "Run the commands in PowerShell as Administrator.",
		multipath: "If Install-WindowsFeature asks for a restart, restart before you run the rest. " +
			"Only Windows Server has MPIO: on other editions, skip the first two commands and connect to one portal.",
		script: windowsScript, scriptSuffix: ".ps1",
		runScript: `Run the script on each host as Administrator, with "powershell -ExecutionPolicy Bypass -File FILE.ps1".`,
	},
	{
		Key: "esxi", Name: "ESXi", Find: "esxcli iscsi adapter get --adapter=" + esxiAdapter, commands: esxiCommands,
		run:    "Run the commands in the ESXi Shell.",
		script: esxiScript, scriptSuffix: ".sh", runScript: `Run the script in the ESXi Shell of each host, with "sh FILE".`,
	},
	{
		Key: "qemu", Name: "QEMU", commands: qemuCommands,
		run:       "Add the options to those of your VM.",
		multipath: "QEMU has no multipath, so the VM uses the first portal only.",
	},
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
// character, because the terminal acts on it before the shell does. Earlier releases have stored such names.
func (b *Binding) printable() bool {
	return format.Escape(b.ChapUser) == b.ChapUser && format.Escape(b.Initiator) == b.Initiator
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
	if b.ChapUser != "" {
		out = append(out, "SECRET stands for the CHAP secret, in single quotes.")
	}
	if b.mutualUser != "" {
		out = append(out, fmt.Sprintf("The commands set up one-way CHAP: for mutual CHAP, also give the host the target's user %q and its secret.", b.mutualUser))
	}
	if portals, _ := b.usablePortals(); len(portals) > 1 && s.multipath != "" {
		out = append(out, s.multipath)
	}
	return strings.Join(out, " ")
}

// Commands returns the commands that attach the volume on a system. If there are none, Remark explains why.
func (b *Binding) Commands(s *System) []string {
	portals, _ := b.usablePortals()
	if len(portals) == 0 || !b.printable() {
		return nil
	}
	return s.commands(b, portals)
}

// All returns the remark and the commands for all systems, as lines for display.
func (b *Binding) All() (out []string) {
	if r := b.Remark(); r != "" {
		out = []string{"", r}
	}
	for i := range Systems {
		if s := &Systems[i]; b.Commands(s) != nil {
			out = slices.Concat(out, []string{"", s.Name + ":", "# " + b.Advice(s)}, b.Commands(s))
		}
	}
	return out
}

// linuxCommands creates the node records itself. A discovery would need CHAP settings of its own, and would reset the records of the
// host's other volumes.
func linuxCommands(b *Binding, portals []portal) (out []string) {
	node := "iscsiadm -m node -T " + quoteShell(b.Target)
	for _, p := range portals {
		out = append(out, node+" -p "+quoteShell(p.String())+" -o new")
	}
	set := node + " -o update -n node."
	out = append(out, set+"startup -v automatic")
	if b.ChapUser != "" {
		set += "session.auth."
		out = append(out, set+"authmethod -v CHAP", set+"username -v "+quoteShell(b.ChapUser), set+"password -v SECRET")
	}
	return append(out, node+" --login")
}

// windowsCommands uses CHAP for discovery too, because Windows connects only to targets that it has discovered.
func windowsCommands(b *Binding, portals []portal) (out []string) {
	chap, multipath := "", ""
	if len(portals) > 1 {
		out = []string{"Install-WindowsFeature Multipath-IO", "Enable-MSDSMAutomaticClaim -BusType iSCSI"}
		multipath = " -IsMultipathEnabled $true"
	}
	out = append(out, "Set-Service MSiSCSI -StartupType Automatic", "Start-Service MSiSCSI")
	if b.ChapUser != "" {
		out = append(out, "$secret = SECRET")
		chap = " -AuthenticationType ONEWAYCHAP -ChapUsername " + quotePowerShell(b.ChapUser) + " -ChapSecret $secret"
	}
	for _, p := range portals {
		at := " -TargetPortalAddress " + quotePowerShell(p.host) + " -TargetPortalPortNumber " + p.port
		out = append(out, "New-IscsiTargetPortal"+at+chap,
			"Connect-IscsiTarget -NodeAddress "+quotePowerShell(b.Target)+at+" -IsPersistent $true"+multipath+chap)
	}
	return out
}

// esxiCommands adds static targets, each of which has CHAP settings of its own.
func esxiCommands(b *Binding, portals []portal) []string {
	out := []string{"esxcli iscsi software set --enabled=true", "adapter=" + esxiAdapter}
	if b.ChapUser != "" {
		out = append(out, "secret=SECRET")
	}
	for _, p := range portals {
		at := " --adapter=$adapter --address=" + quoteShell(p.String()) + " --name=" + quoteShell(b.Target)
		out = append(out, "esxcli iscsi adapter discovery statictarget add"+at)
		if b.ChapUser != "" {
			out = append(out, "esxcli iscsi adapter target portal auth chap set"+at+
				" --direction=uni --level=required --authname="+quoteShell(b.ChapUser)+` --secret="$secret"`)
		}
	}
	return append(out, "esxcli storage core adapter rescan --adapter=$adapter")
}

// qemuCommands gives each value as an option of its own, since a URL cannot hold every name. The secret is in a file, so that it is not
// in the process list. QEMU takes the whole file as the secret, so it must not end with a newline.
func qemuCommands(b *Binding, portals []portal) []string {
	line := "qemu-system-x86_64 -drive if=virtio,format=raw,discard=unmap,file.driver=iscsi,file.transport=tcp" +
		",file.portal=" + quoteQEMU(portals[0].String()) + ",file.target=" + quoteQEMU(b.Target) + ",file.lun=0"
	initiator := ",file.initiator-name=" + quoteQEMU(b.Initiator)
	if b.Initiator == "*" { // any name will do, and QEMU has one
		initiator = ""
	}
	if b.ChapUser == "" {
		return []string{line + initiator}
	}
	// The NAA at the end of the target's name keeps the secrets of several volumes apart.
	id := "chap-" + b.Target[strings.LastIndexByte(b.Target, '.')+1:]
	return []string{
		"install -m 600 /dev/null " + quoteShell(id),
		"printf %s SECRET >" + quoteShell(id),
		line + ",file.user=" + quoteQEMU(b.ChapUser) + ",file.password-secret=" + quoteQEMU(id) + initiator +
			" -object secret,id=" + quoteQEMU(id) + ",file=" + quoteQEMU(id),
	}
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
		if configs.Listen("portal", address) != nil { // earlier releases have stored any text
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

// powerShellQuotes doubles the quotation marks inside a string. PowerShell ends a string at typographic marks too.
var powerShellQuotes = strings.NewReplacer("'", "''", "‘", "‘‘", "’", "’’", "‚", "‚‚", "‛", "‛‛")

// quotePowerShell returns text as a PowerShell string. It always quotes, because "-Verbose", "@args" and "1kb" are not
// strings otherwise.
func quotePowerShell(text string) string { return "'" + powerShellQuotes.Replace(text) + "'" }

// quoteQEMU returns text as a QEMU option value on a shell command line. Commas are doubled, because a single one would
// end the value.
func quoteQEMU(text string) string { return quoteShell(strings.ReplaceAll(text, ",", ",,")) }
