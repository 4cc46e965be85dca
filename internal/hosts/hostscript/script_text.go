package hostscript

import (
	"cmp"
	_ "embed"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/control/productid"
	"github.com/ashlar-storage/ashlar/internal/hosts/host"
)

// A script is the values of a target followed by a text that is the same for all targets. Both are in one block, so that
// a truncated script does nothing, and a pasted one neither changes nor ends the administrator's shell.
var (
	//go:embed scripts/common.sh
	commonText string
	//go:embed scripts/linux.sh
	linuxText string
	//go:embed scripts/esxi.sh
	esxiText string
	//go:embed scripts/windows.ps1
	windowsText string
)

const scriptComment = "# Written by ashlar. It makes this host's paths and disks match a target, and is safe to run again.\n"

// secretSource has the lines with which a script gets the secrets that an administrator has chosen.
type secretSource struct {
	shell, powerShell string
	// advice ends the sentence "It asks for a secret, unless".
	advice string
}

// fromEnvironment is the source of the script of a target, which is the same for many hosts.
var fromEnvironment = secretSource{
	advice: "the environment variable CHAP_SECRET has it",
	shell: `given=${CHAP_SECRET-}
given_mutual=${CHAP_MUTUAL_SECRET-}
how_to_give='set CHAP_SECRET in the environment'
how_to_give_mutual='set CHAP_MUTUAL_SECRET in the environment'
mutual=required
`,
	powerShell: `$given = $env:CHAP_SECRET
$howToGive = 'set CHAP_SECRET in the environment'
`,
}

// fromPlaceholder is the source of the script of a binding. Programs replace the word SECRET in it with the quoted secret, so
// the script has that word only once, at the end of a line. They give no secret for mutual CHAP.
var fromPlaceholder = secretSource{
	advice: "you replace the word SECRET in it with the secret, in single quotes",
	shell: `read_placeholder() { case $1 in SECRE[T]) given='' ;; *) given=$1 ;; esac; }
read_placeholder SECRET
given_mutual=''
how_to_give='put it after "read_placeholder" near the top of the script, in single quotes'
how_to_give_mutual='put it into the line "given_mutual=" of the script'
mutual=optional
`,
	powerShell: `$given = Write-Output -InputObject SECRET
if ($given -clike 'SECRE[T]') { $given = '' }
$howToGive = 'put it at the end of the first line that sets $given, in single quotes'
`,
}

func linuxScript(v *scriptValues) string {
	config := strings.ReplaceAll(host.MultipathConfig, "\t", "    ") // a pasted tab would start a completion
	var wwids strings.Builder
	for _, volume := range v.volumes {
		if names := diskid.Of(volume); names.WWID != "3"+linuxKey(names) {
			fmt.Fprintf(&wwids, "%s) wwid=%s ;; ", shellValue(linuxKey(names)), shellValue(names.WWID))
		}
	}
	return shellScript(v, linuxKey, "find_wwid() { case $1 in "+wwids.String()+"*) wwid=3$1 ;; esac; }\n"+
		"multipath="+string(v.multipath)+"\n"+
		"multipath_file="+shellValue(host.MultipathConfigFile)+"\n"+
		"multipath_keywords="+shellValue(host.MultipathNewKeywords)+"\n"+
		"multipath_text="+shellValue(strings.TrimSuffix(config, "\n"))+"\n", linuxText)
}

// linuxKey returns the word by which the script knows a volume's disks. The function paths derives it from sysfs in the same way.
func linuxKey(n diskid.Names) string {
	return strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || r != '.' && !unicode.IsLetter(r) && !unicode.IsDigit(r) {
			return -1
		}
		return r
	}, strings.TrimPrefix(n.Kernel, "naa."))
}

// esxiKey is like linuxKey.
func esxiKey(n diskid.Names) string { return strings.TrimPrefix(n.ESXi, "naa.") }

func esxiScript(v *scriptValues) string {
	return shellScript(v, esxiKey, "find_adapter() { "+findESXiAdapter+"; }\n", esxiText)
}

// shellScript returns a script for the POSIX shell. Its arguments are the portals, and its function "credentials" sets the
// CHAP settings of $initiator.
func shellScript(v *scriptValues, key func(diskid.Names) string, systemValues, systemText string) string {
	s := fmt.Sprintf("#!/bin/sh\n%s(\ntarget=%s\ngroup=%s\nset --", scriptComment, shellValue(v.target), shellValue(v.group))
	for _, p := range v.portals {
		s += " " + shellValue(p.String())
	}
	var cases strings.Builder
	unknown := "    *) return 1 ;;\n"
	for _, i := range v.hosts {
		pattern := shellValue(strings.ToLower(i.GetName()))
		if i.GetName() == "*" {
			pattern = "*"
			unknown = ""
		}
		cases.WriteString("    " + pattern + ") user=" + shellValue(i.GetChapUser()))
		if i.GetChapSecret() != "" {
			cases.WriteString(" secret=" + shellValue(i.GetChapSecret()))
		}
		if i.GetMutualUser() != "" {
			cases.WriteString(" mutual_user=" + shellValue(i.GetMutualUser()))
		}
		cases.WriteString(" ;;\n")
	}
	var others, volumes []string
	for _, p := range v.clusterPortals {
		others = append(others, p.String())
	}
	for _, volume := range v.volumes {
		volumes = append(volumes, key(diskid.Of(volume))+" "+volume.GetName())
	}
	return s + "\ncredentials() {\n  case $initiator in\n" + cases.String() + unknown + "  esac\n}\n" +
		"volumes=" + shellValue(strings.Join(volumes, "\n")) + "\n" +
		"cluster_portals=" + shellValue(strings.Join(others, "\n")) + "\n" +
		"allow=" + shellValue(v.allow) + "\n" +
		v.secrets.shell + systemValues + "\n" + commonText + "\n" + systemText + ")\n"
}

func windowsScript(v *scriptValues) string {
	var s strings.Builder
	fmt.Fprintf(&s, "#Requires -RunAsAdministrator\n%s& {\n$target = %s\n$group = %s\n$portals = @(\n",
		scriptComment, asciiPowerShell(v.target), asciiPowerShell(v.group))
	writePortals := func(portals []portal) {
		for _, p := range portals {
			fmt.Fprintf(&s, "  @{ Address = %s; Port = %s }\n", asciiPowerShell(p.host), p.port)
		}
	}
	writePortals(v.portals)
	s.WriteString(")\n$hosts = @{\n")
	for _, i := range v.hosts {
		fmt.Fprintf(&s, "  %s = @{ User = %s; Secret = %s }\n",
			asciiPowerShell(i.GetName()), asciiPowerShell(i.GetChapUser()), asciiPowerShell(i.GetChapSecret()))
	}
	s.WriteString("}\n$volumes = @{\n")
	products := []string{productid.Shared} // also for the volumes that are mapped later
	for _, volume := range v.volumes {
		fmt.Fprintf(&s, "  %s = %s\n", asciiPowerShell(diskid.Of(volume).Windows), asciiPowerShell(volume.GetName()))
		if product := productid.Of(volume); !slices.Contains(products, product) {
			products = append(products, product)
		}
	}
	s.WriteString("}\n$serials = @{\n")
	for _, volume := range v.volumes {
		serial := cmp.Or(string(volume.GetIdentity().GetSerial()), volume.GetSerial())
		fmt.Fprintf(&s, "  %s = %s\n", asciiPowerShell(diskid.Of(volume).Windows), asciiPowerShell(format.Escape(strings.Trim(serial, " \x00"))))
	}
	s.WriteString("}\n$products = @(\n")
	for _, product := range products {
		fmt.Fprintf(&s, "  %s\n", asciiPowerShell(product))
	}
	s.WriteString(")\n$clusterPortals = @(\n")
	writePortals(v.clusterPortals)
	fmt.Fprintf(&s, ")\n$allow = %s\n$multipath = '%s'\n%s\n", asciiPowerShell(v.allow), v.multipath, v.secrets.powerShell)
	return s.String() + windowsText + "}\n"
}

// asciiPowerShell returns an expression for text that has only ASCII characters. Windows PowerShell reads a file in the
// system's code page, in which a part of a UTF-8 character can be a quotation mark. It always quotes, because
// "-Verbose", "@args" and "1kb" are not strings otherwise. Like shellValue, it splits the word SECRET.
func asciiPowerShell(text string) string {
	expression := "'" + strings.ReplaceAll(text, "'", "''") + "'"
	if strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		expression = "([Text.Encoding]::UTF8.GetString([Convert]::FromBase64String('" + base64.StdEncoding.EncodeToString([]byte(text)) + "')))"
	}
	if !strings.Contains(expression, "SECRET") {
		return expression
	}
	return "(" + strings.ReplaceAll(expression, "SECRET", "SECRE' + 'T") + ")"
}

// shellValue returns text as one shell word. It splits the word SECRET, so that a program that replaces the placeholder
// does not put the secret into a name.
func shellValue(text string) string {
	return strings.ReplaceAll(quoteShell(text), "SECRET", "SECRE''T")
}
