package hostscript

import (
	"os/exec"
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func bound(user string, gateways ...*metav1.Gateway) *Binding {
	return NewBinding("v", "iqn.2026-11.dev.ashlar:v.ab", &metav1.Initiator{Name: "iqn.2026-11.test:h", ChapUser: user}, gateways)
}

func up(name string, portals ...string) *metav1.Gateway {
	return &metav1.Gateway{Name: name, Up: true, Portals: portals}
}

func wantText(t *testing.T, got []string, want string) {
	t.Helper()
	want = strings.ReplaceAll(strings.TrimSpace(want), "TARGET", "iqn.2026-11.dev.ashlar:v.ab")
	if text := strings.Join(got, "\n"); text != want {
		t.Errorf("got\n%s\nwant\n%s", text, want)
	}
}

// TestWindows: every portal gets a discovery and a persistent session, both with CHAP.
func TestWindows(t *testing.T) {
	const chap = " -AuthenticationType ONEWAYCHAP -ChapUsername '-Verbose' -ChapSecret $secret"
	wantText(t, bound("-Verbose", up("a", "192.0.2.1:3260"), up("b", "[2001:db8::2]:3261")).Commands(FindSystem("windows")), `
Install-WindowsFeature Multipath-IO
Enable-MSDSMAutomaticClaim -BusType iSCSI
Set-Service MSiSCSI -StartupType Automatic
Start-Service MSiSCSI
$secret = SECRET
New-IscsiTargetPortal -TargetPortalAddress '192.0.2.1' -TargetPortalPortNumber 3260`+chap+`
Connect-IscsiTarget -NodeAddress 'TARGET' -TargetPortalAddress '192.0.2.1' -TargetPortalPortNumber 3260 -IsPersistent $true -IsMultipathEnabled $true`+chap+`
New-IscsiTargetPortal -TargetPortalAddress '2001:db8::2' -TargetPortalPortNumber 3261`+chap+`
Connect-IscsiTarget -NodeAddress 'TARGET' -TargetPortalAddress '2001:db8::2' -TargetPortalPortNumber 3261 -IsPersistent $true -IsMultipathEnabled $true`+chap)
}

// TestESXi runs the commands in a shell, with an esxcli that prints its arguments.
func TestESXi(t *testing.T) {
	const esxcli = `esxcli() {
		if [ "$*" = "iscsi adapter list" ]; then printf 'Adapter  Driver\nvmhba33  qedi\nvmhba65  iscsi_vmk\n'; else (IFS='|'; echo "$*"); fi
	}
	`
	commands := bound("a $(b) 'c", up("a", "192.0.2.1:3260", "[2001:db8::2]:3261")).Commands(FindSystem("esxi"))
	out, err := exec.CommandContext(t.Context(), "sh", "-e", "-c", esxcli+strings.Replace(strings.Join(commands, "\n"), "SECRET", "'s  *'", 1)).Output()
	if err != nil {
		t.Fatal(err)
	}
	const chap = "|--direction=uni|--level=required|--authname=a $(b) 'c|--secret=s  *"
	wantText(t, []string{strings.TrimSpace(string(out))}, `
iscsi|software|set|--enabled=true
iscsi|adapter|discovery|statictarget|add|--adapter=vmhba65|--address=192.0.2.1:3260|--name=TARGET
iscsi|adapter|target|portal|auth|chap|set|--adapter=vmhba65|--address=192.0.2.1:3260|--name=TARGET`+chap+`
iscsi|adapter|discovery|statictarget|add|--adapter=vmhba65|--address=[2001:db8::2]:3261|--name=TARGET
iscsi|adapter|target|portal|auth|chap|set|--adapter=vmhba65|--address=[2001:db8::2]:3261|--name=TARGET`+chap+`
storage|core|adapter|rescan|--adapter=vmhba65`)
}

// TestPortals: the remark explains each portal that is not in the commands as it is on record.
func TestPortals(t *testing.T) {
	b := bound("", up("a", "0.0.0.0:3260"), up("b", "127.0.0.1$(id):3260", ":3260", "[fe80::1%eth0]:3260"),
		&metav1.Gateway{Name: "c", Portals: []string{"192.0.2.3:3260"}})
	wantText(t, b.Commands(FindSystem("linux")), `
iscsiadm -m node -T TARGET -p GATEWAY:3260 -o new
iscsiadm -m node -T TARGET -p GATEWAY2:3260 -o new
iscsiadm -m node -T TARGET -p '[fe80::1]:3260' -o new
iscsiadm -m node -T TARGET -o update -n node.startup -v automatic
iscsiadm -m node -T TARGET --login`)
	for _, want := range []string{"reaches gateway a.", "GATEWAY2 stands for", `"127.0.0.1$(id):3260" is left out`, "missing from the commands: c."} {
		if !strings.Contains(b.Remark(), want) {
			t.Errorf("%q is not in %q", want, b.Remark())
		}
	}
}

// TestControlCharacters: a stored name that would act on the terminal is in no command.
func TestControlCharacters(t *testing.T) {
	b := bound("u\x15id\r", up("a", "192.0.2.1:3260"))
	if lines := b.All(); len(lines) != 2 || !strings.Contains(lines[1], "bind the volume with another name") {
		t.Errorf("%q", lines)
	}
}
