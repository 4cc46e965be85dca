package console

import (
	"archive/zip"
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const esxGroup = `iqn: "iqn.g" name: "esx" luns { volume: "ds1" }
	initiators { name: "iqn.a" host: "esx01" chap_user: "ashlar" chap_generated: true } initiators { name: "iqn.b" host: "esx02" }`

func TestHostNameIn(t *testing.T) {
	for initiator, want := range map[string]string{
		"iqn.1998-01.com.vmware:esx01.example.com:1827364:64": "esx01",
		"iqn.1998-01.com.vmware:esx-01-4f2a9c1d":              "esx-01",
		"iqn.1998-01.com.vmware:localhost-4f2a9c1d":           "",
		"iqn.1991-05.com.microsoft:hv1.corp.example.com":      "hv1",
		"iqn.1993-08.org.debian:01:a1b2c3d4e5":                "",
		"iqn.1994-05.com.redhat:e3f1a2b4c5d6":                 "",
		"iqn.2026-12.com.example:<b>":                         "",
		"eui.02004567a425678d":                                "",
	} {
		if got := hostNameIn(initiator); got != want {
			t.Errorf("%s: %q, want %q", initiator, got, want)
		}
	}
}

func TestAddHosts(t *testing.T) {
	f := newFake(t)
	f.reply("ShowTarget", esxGroup)
	f.reply("AllowHosts", esxGroup)
	f.reply("ListTargets", `targets { `+esxGroup+` } targets { iqn: "iqn.x" initiators { name: "*" } }`)
	f.reply("ListSessions", `sessions { initiator: "iqn.c:guest" target: "iqn.x" }
		refused_logins { initiator: "iqn.c:new" address: "10.0.0.1" last_unix_ms: 1 } refused_logins { initiator: "iqn.c:new" address: "10.0.1.1" }
		refused_logins { initiator: "iqn.c:esx01" last_unix_ms: 1 } refused_logins { address: "10.9.9.9" }`)
	page := f.see("/add-hosts", "", "iqn.c:new from 10.0.0.1, 10.0.1.1", "iqn.c:guest", "other volumes iqn.a iqn.b", "!10.9.9.9", "!*").Body.String()
	if !strings.Contains(page, `name="name-of-iqn.c:new" value="new"`) || !strings.Contains(page, `name="name-of-iqn.c:esx01" value=""`) {
		t.Errorf("a name is proposed only if no other host has it: %s", page)
	}
	f.see("/add-hosts?iqn=esx", "", "Add hosts to esx", "iqn.c:new", "!iqn.a")
	f.see("/add-hosts", "do=refresh&pick=iqn.expired", "iqn.expired")
	f.see("/add-hosts", "do=allow&group=esx", "Choose at least one host")
	f.see("/add-hosts", "do=allow&group=esx&pick=iqn.a&chap=none&chap-secret=twelve+bytes", "leave the secret empty", "!twelve")
	f.see("/add-hosts", "do=allow&group=esx&pick=iqn.a&chap=own", "Enter a CHAP user")
	f.called("AllowHosts", "none")
	f.see("/add-hosts", "do=allow&group=esx&chap=generate&pick=iqn.a&name-of-iqn.a=one&name-of-iqn.b=unpicked&typed-hosts=two%09iqn.2026-01.t", "Now choose its volumes")
	f.called("AllowHosts", `iqn: "esx" create: true generate_chap: true hosts { initiator: "iqn.a" name: "one" } hosts { initiator: "iqn.2026-01.t" name: "two" } confirmed: false`)
	f.see("/add-hosts", "do=allow&group=esx&typed-hosts=Host,IQN%0Atwo,iqn.2026-01.t...", "Line 2", "is cut off")
	f.called("AllowHosts", "none")
	f.see("/add-hosts?iqn=iqn.g", "do=allow&pick=iqn.c", "Hosts added")
	f.called("AllowHosts", `iqn: "iqn.g" hosts { initiator: "iqn.c" } confirmed: false`)

	f.see("/target?iqn=iqn.g", "do=rename&renamed=iqn.removed&new-name=x", "no longer in the group")
	f.called("AllowHosts", "none")
	f.see("/target?iqn=iqn.g", "do=rename&renamed=iqn.b&new-name=x", "Host renamed")
	f.called("AllowHosts", `iqn: "iqn.g" hosts { initiator: "iqn.b" name: "x" } confirmed: false`)
	f.reply("ListTargets", `targets { iqn: "iqn.other" initiators { name: "iqn.b" } } targets { iqn: "iqn.without" initiators { name: "iqn.a" } }
		targets { iqn: "iqn.suspended" initiators { name: "iqn.b" suspended: true } }`)
	f.see("/target?iqn=iqn.g", "do=rename&renamed=iqn.b&new-name=x", "Host renamed")
	f.called("AllowHosts", `iqn: "iqn.other" hosts { initiator: "iqn.b" name: "x" } confirmed: false`)
	f.see("/remove?kind=host&iqn=iqn.g&name=iqn.b", "do=remove&typed=esx02", "Host removed")
	f.called("DenyInitiator", `iqn: "iqn.g" initiator: "iqn.b" confirmed: false`)

	f.reply("AllowHosts", status.Error(codes.Unimplemented, "unknown method"))
	f.see("/add-hosts", "do=allow&group=esx&pick=iqn.a", "runs an older release")
	f.see("/add-hosts", "do=allow&group=iqn.2026-12.a:t", "Target created")
}

// TestSuspendedHost: the pages do not show it as allowed, and renaming does not admit it.
func TestSuspendedHost(t *testing.T) {
	f := newFake(t)
	group := esxGroup + ` initiators { name: "iqn.c" host: "esx03" suspended: true }`
	f.reply("ShowTarget", group)
	f.reply("ListTargets", `targets { `+group+` }`)
	f.see("/target?iqn=iqn.g", "", "esx02 iqn.b not connected", "esx03 iqn.c suspended")
	f.see("/hosts", "", "esx02", "!esx03")
	f.see("/target?iqn=iqn.g", "do=rename&renamed=iqn.c&new-name=x", "This host is suspended")
	f.called("AllowHosts", "none")
}

func TestAddVolumes(t *testing.T) {
	f := newFake(t)
	f.reply("ShowTarget", esxGroup)
	f.reply("MapVolumes", esxGroup)
	f.reply("ListVolumes", `volumes { id: 1 name: "db" mapped_to: "iqn.x/0" } volumes { id: 2 name: "ds1" mapped_to: "iqn.g/0" } volumes { id: 3 name: "ds2" }`)
	f.see("/add-volumes?iqn=iqn.g", "", "ds2 0 B db 0 B mapped", "!ds1")
	f.reply("ShowVolume", `name: "ds1" mapped_to: "iqn.x/0" reservation { abandoned: true }`)
	f.reply("ShowVolumeReservation", `abandoned: true`)
	f.see("/add-volumes?iqn=iqn.g", "do=map&volume=2&volume=3&shared=on", "Volumes added", "holds the reservation of ds1")
	f.called("MapVolumes", `iqn: "iqn.g" volumes: "ds1" volumes: "ds2" shared: true`)
}

func TestOptimizedPaths(t *testing.T) {
	f := newFake(t)
	f.reply("ShowTarget", esxGroup)
	const first = `sessions { initiator: "iqn.a" target: "iqn.g" gateway: "m1" access_state: "non-optimized" } sessions { initiator: "iqn.a" target: "iqn.g" gateway: "m2" `
	for second, want := range map[string]string{
		`access_state: "optimized"`:               "2 m1, m2 m2",
		`access_state: "non-optimized"`:           "2 m1, m2 no optimized path",
		`access_state: "optimized" no_link: true`: "(no link) no optimized path",
		``: "!no optimized path", // a gateway of an earlier release
		fmt.Sprintf(`access_state: "non-optimized" since_unix_ms: %d`, time.Now().Add(time.Hour).UnixMilli()): "!no optimized path",
	} {
		f.reply("ListSessions", first+second+`} refused_logins { initiator: "iqn.b" reason: "authentication" has_access: true }`)
		f.see("/target?iqn=iqn.g", "", want, "1 of 2 connected", "esx02 iqn.b CHAP failed")
	}
}

func TestScriptKeepsSecretsFromViewers(t *testing.T) {
	const secret = "Sixteen0123bytes"
	f := newFake(t)
	f.reply("ShowTarget", esxGroup)
	f.reply("ListGateways", `gateways { name: "m1" up: true portals: "192.0.2.1:3260" }`)
	f.reply("ShowHostSecrets", `initiators { name: "iqn.a" chap_user: "ashlar" chap_generated: true chap_secret: "`+secret+`" }`)
	f.as("viewer")
	f.see("/script?iqn=iqn.g", "", "only an operator or an admin", "!"+secret, "!Download")
	f.see("/target?iqn=iqn.g", "", "esx01", "!Add hosts", "!Add volumes", "!Remove", "!Rename")
	f.see("/targets", "", "!New host group")
	f.see("/add-hosts", "", "!Create group")
	f.as("operator")
	f.see("/target?iqn=iqn.g", "", "Add hosts")
	f.called("ShowHostSecrets", "none")
	f.see("/script?iqn=iqn.g&system=windows&host=iqn.a", "", secret, "Download iqn.a.ps1")
	f.called("ShowHostSecrets", `iqn: "iqn.g" host: "iqn.a"`)
	w := f.see("/script?iqn=iqn.g&system=esxi", "download=yes", secret)
	if h := w.Header(); h.Get("Content-Disposition") != "attachment; filename=iqn.a.sh" || !strings.HasPrefix(w.Body.String(), "#!/bin/sh") {
		t.Errorf("the download has the header %v", h)
	}
	f.see("/script?iqn=iqn.g&host=nobody", "", `has no host "nobody"`, "!All hosts")
	f.called("ShowHostSecrets", `iqn: "iqn.g" host: "iqn.a"`)

	body := f.see("/script?iqn=iqn.g&system=esxi", "all=yes").Body.Bytes()
	archive, err := zip.NewReader(bytes.NewReader(body), int64(len(body)))
	if err != nil || len(archive.File) != 2 || archive.File[0].Mode() != 0o600 {
		t.Errorf("the archive: %+v, %v", archive, err)
	}
}

func TestClearReservation(t *testing.T) {
	const page = "/confirm?loss=clear-reservation&name=ds1"
	f := newFake(t)
	f.reply("ShowTarget", esxGroup)
	f.reply("ShowVolume", `name: "ds1" mapped_to: "iqn.g/0" reservation { type: "write exclusive" abandoned: true
		paths { initiator: "iqn.a" key: "0x1" has_access: true logged_in: true } paths { initiator: "iqn.a" key: "0x1" has_access: true logged_in: true }
		paths { initiator: "iqn.z" key: "0x2" holder: true } }`)
	f.see("/volume?name=ds1", "", "no longer has access", "reserved: write exclusive", "iqn.z holder no access 0x2 1 esx01 registered connected 0x1 2", "Clear reservation")
	f.see(page, "do=confirm&typed=other&shown=iqn.a", "Nothing was changed", "logged in now")
	f.see(page, "do=confirm&typed=ds1", "Nothing was changed")
	f.called("ClearVolumeReservation", "none")
	f.see(page, "do=confirm&typed=ds1&shown=iqn.a&shown=iqn.z", "Reservation cleared")
	f.called("ClearVolumeReservation", `name: "ds1" expected_initiators: "iqn.a" expected_initiators: "iqn.z" confirmed: false`)
	f.as("viewer")
	f.see("/volume?name=ds1", "", "iqn.z holder", "!Clear reservation")
	f.reply("ShowVolume", `name: "ds1"`)
	f.see(page, "", "has no reservation", "!Type the volume name")
}

func TestTablesOfOnePageArePagedSeparately(t *testing.T) {
	f := newFake(t)
	var target strings.Builder
	for i := range 150 {
		fmt.Fprintf(&target, `luns { lun: %d volume: "v%03[1]d" } initiators { name: "iqn.h" host: "h%03[1]d" } `, i)
	}
	f.reply("ShowTarget", target.String())
	f.as("viewer")
	f.see("/target?iqn=t&luns-from=100", "", "v149", "!v099", "h099", "!h100", "150 total Next", "Previous 150 total")
}
