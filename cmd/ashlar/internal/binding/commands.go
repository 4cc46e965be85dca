package binding

import (
	"net"
	"strings"
	"unicode"

	"github.com/ashlar-storage/ashlar/configs"
)

// System is a kind of host.
type System struct {
	// Key is its name in flags and addresses.
	Key, Name string
	// Find is the command that shows the host's initiator name. It is empty if the name can be chosen freely.
	Find     string
	commands func(b *Binding, host, port string) []string
}

// Systems are the kinds of hosts that commands are known for.
var Systems = []System{
	{"linux", "Linux", "cat /etc/iscsi/initiatorname.iscsi", linux},
	{"windows", "Windows", "(Get-InitiatorPort).NodeAddress", windows},
	{"esxi", "ESXi", "esxcli iscsi adapter list", esxi},
	{"qemu", "QEMU", "", qemu},
}

// Find returns the system with a key, nil if there is none. KVM is QEMU.
func Find(key string) *System {
	for i := range Systems {
		if s := &Systems[i]; strings.EqualFold(key, s.Key) || strings.EqualFold(key, "kvm") && s.Key == "qemu" {
			return s
		}
	}
	return nil
}

// Remark returns a sentence that the reader of the commands needs, or an empty text.
func (b *Binding) Remark() string {
	switch {
	case len(b.Portals) == 0:
		return "No gateway is up: the host can attach the volume when one is."
	case configs.Wildcard(b.Portals[0]):
		return "GATEWAY stands for an address at which the host reaches the gateway."
	}
	return ""
}

// Commands returns the commands with which a system attaches the volume, none while no gateway is up.
func (b *Binding) Commands(s *System) []string {
	if len(b.Portals) == 0 {
		return nil
	}
	host, port, _ := net.SplitHostPort(b.Portals[0])
	if configs.Wildcard(b.Portals[0]) {
		host = "GATEWAY"
	}
	return s.commands(b, host, port)
}

// All returns the remark and the commands of all systems, as lines for people.
func (b *Binding) All() (out []string) {
	if r := b.Remark(); r != "" {
		out = []string{"", r}
	}
	for i := range Systems {
		if lines := b.Commands(&Systems[i]); lines != nil {
			out = append(append(out, "", Systems[i].Name+":"), lines...)
		}
	}
	return out
}

// shellQuote replaces the quotation marks inside a text of a POSIX shell. powerShellQuote does so for PowerShell, which
// ends a text at typographic marks too.
var (
	shellQuote      = strings.NewReplacer("'", `'\''`)
	powerShellQuote = strings.NewReplacer("'", "''", "‘", "‘‘", "’", "’’", "‚", "‚‚", "‛", "‛‛")
)

// quoted puts a text in quotation marks if a shell would interpret some of its characters. quote replaces such a mark
// inside.
func quoted(text string, quote *strings.Replacer) string {
	own := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_.:@/", r)
	}
	if !strings.ContainsFunc(text, own) {
		return text
	}
	return "'" + quote.Replace(text) + "'"
}

func linux(b *Binding, host, port string) []string {
	out := []string{"iscsiadm -m discovery -t sendtargets -p " + net.JoinHostPort(host, port)}
	if b.ChapUser != "" {
		set := "iscsiadm -m node -T " + b.Target + " -o update -n node.session.auth."
		out = append(out, set+"authmethod -v CHAP", set+"username -v "+quoted(b.ChapUser, shellQuote), set+"password -v SECRET")
	}
	return append(out, "iscsiadm -m node -T "+b.Target+" --login")
}

func windows(b *Binding, host, port string) []string {
	chap := ""
	if b.ChapUser != "" {
		chap = " -AuthenticationType ONEWAYCHAP -ChapUsername " + quoted(b.ChapUser, powerShellQuote) + " -ChapSecret SECRET"
	}
	return []string{
		"New-IscsiTargetPortal -TargetPortalAddress " + host + " -TargetPortalPortNumber " + port,
		"Connect-IscsiTarget -NodeAddress " + b.Target + " -IsPersistent $true" + chap,
	}
}

func esxi(_ *Binding, host, port string) []string {
	return []string{
		"esxcli iscsi adapter discovery sendtarget add --adapter vmhbaN --address " + net.JoinHostPort(host, port),
		"esxcli storage core adapter rescan --adapter vmhbaN",
	}
}

func qemu(b *Binding, host, port string) []string {
	chap := ""
	if b.ChapUser != "" {
		chap = quoted(b.ChapUser, shellQuote) + "%SECRET@"
	}
	return []string{
		"qemu-system-x86_64 -iscsi initiator-name=" + quoted(b.Initiator, shellQuote) + " -drive file=iscsi://" + chap + net.JoinHostPort(host, port) +
			"/" + b.Target + "/0,format=raw,if=virtio",
	}
}
