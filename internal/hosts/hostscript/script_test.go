package hostscript

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"unicode"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/productid"
	"github.com/ashlar-storage/ashlar/internal/testsupport/esxipath"
)

const (
	awkwardUser   = `-o'neil’ "$(id)" \n`
	awkwardSecret = "s 'é‘\"$x`id`\\ *"
)

// awkwardValues has a host for each kind of credentials.
func awkwardValues() *scriptValues {
	return &scriptValues{
		target: "iqn.2026-11.test:g", group: "g", allow: "ashlar target allow g --host",
		portals: []portal{{"192.0.2.1", "3260"}, {"2001:db8::2", "3261"}},
		hosts: []*metav1.Initiator{
			{Name: "iqn.2026-11.test:generated", ChapUser: awkwardUser, ChapSecret: awkwardSecret},
			{Name: "iqn.2026-11.test:chosen", ChapUser: "anna", MutualUser: "bob"},
			{Name: "iqn.2026-11.test:open"},
			{Name: "iqn.2026-11.test:*)"},
		},
	}
}

// scriptHost runs a script with only ESXi's programs, and the stand-in for esxcli in testdata. That keeps its state in the
// current directory, and logs each change.
type scriptHost struct {
	t         *testing.T
	dir, path string
}

func newScriptHost(t *testing.T, script string) *scriptHost {
	t.Helper()
	functions, err := os.ReadFile(filepath.Join("testdata", "esxcli.sh"))
	if err != nil {
		t.Fatal(err)
	}
	h := &scriptHost{t, t.TempDir(), esxipath.New(t, "")}
	err = os.WriteFile(filepath.Join(h.dir, "script.sh"), append(functions, script...), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// run runs the script, and checks the changes that it makes. failure is a part of its error, or "" for success.
func (h *scriptHost) run(failure, changes string, env ...string) {
	h.t.Helper()
	log := filepath.Join(h.dir, "changes")
	_ = os.Remove(log)
	c := exec.CommandContext(h.t.Context(), filepath.Join(h.path, "sh"), "script.sh")
	c.Dir = h.dir
	c.Env = append([]string{"PATH=" + h.path}, env...)
	out, err := c.CombinedOutput()
	if strings.Contains(string(out), "not found") {
		h.t.Errorf("%v: the script needs a program that ESXi lacks:\n%s", env, out)
	}
	if (err != nil) != (failure != "") || !strings.Contains(string(out), failure) {
		h.t.Errorf("%v: %v, want the error %q\n%s", env, err, failure, out)
	}
	got, _ := os.ReadFile(log) // it is missing if nothing has changed
	if strings.TrimSpace(string(got)) != strings.TrimSpace(changes) {
		h.t.Errorf("%v: the changes are\n%s\nwant\n%s", env, got, changes)
	}
}

// TestESXiSettings checks the settings that the script stores. test/hosts runs it through changes of a real cluster.
func TestESXiSettings(t *testing.T) {
	const (
		first  = "192.0.2.1:3260"
		second = "[2001:db8::2]:3261"
		setup  = "software set|--enabled=true\nrule add|--satp=VMW_SATP_ALUA|--vendor=ASHLAR|--claim-option=tpgs_on|--psp=VMW_PSP_RR|--description=ashlar\n"
	)
	chap := func(portal string, settings ...string) (changes string) {
		for _, s := range append([]string{"mutual|--level=prohibited"}, settings...) {
			changes += "chap " + portal + "|--direction=" + s + "\n"
		}
		return changes
	}
	both := func(settings ...string) string {
		return "add " + first + "\n" + chap(first, settings...) + "add " + second + "\n" + chap(second, settings...)
	}
	again := func(settings ...string) string {
		return chap(first, settings...) + "log out 192.0.2.1\n" + chap(second, settings...) + "log out 2001:db8::2\n"
	}
	start := func(v *scriptValues) *scriptHost {
		v.secrets = fromEnvironment
		return newScriptHost(t, esxiScript(v))
	}

	h := start(awkwardValues())
	generated := "uni|--level=required|--authname=" + awkwardUser + "|--secret=" + awkwardSecret
	h.run("no path to "+second+":", setup+both(generated), "NAME=IQN.2026-11.test:Generated", "DOWN=2001:db8::2")
	h.run("esxcli storage core adapter rescan: broken", chap(second, generated), "NAME=iqn.2026-11.test:generated", "BROKEN=rescan")

	h = start(awkwardValues())
	h.run("ashlar target allow g --host iqn.2026-11.test:new", "software set|--enabled=true", "NAME=iqn.2026-11.test:new")
	_, rule, _ := strings.Cut(setup, "\n")
	chosen := []string{"NAME=iqn.2026-11.test:chosen", "CHAP_SECRET=" + awkwardSecret}
	uni := "uni|--level=required|--authname=anna|--secret=" + awkwardSecret
	h.run("set CHAP_MUTUAL_SECRET in the environment", rule, chosen...)
	h.run("", both(uni, "mutual|--level=required|--authname=bob|--secret=m"), append(chosen, "CHAP_MUTUAL_SECRET=m")...)
	h.run("", again(uni, "mutual|--level=required|--authname=bob|--secret=new"), append(chosen, "CHAP_MUTUAL_SECRET=new")...)
	h.run("", again(generated), "NAME=iqn.2026-11.test:generated") // without mutual CHAP
	h.run("esxcli storage core path list: broken", "", "NAME=iqn.2026-11.test:generated", "BROKEN=path list")

	v := awkwardValues()
	v.hosts = append(v.hosts, &metav1.Initiator{Name: "*"})
	start(v).run("", setup+both("uni|--level=prohibited"), "NAME=iqn.2026-11.test:new")
}

func TestWindowsValues(t *testing.T) {
	v := awkwardValues()
	v.volumes = []*metav1.Volume{
		{Id: 0x1a, Name: "old", Naa: []byte{0x6a}, Serial: "a"},
		{Name: "new", Naa: []byte{0x6b}, Serial: "b", ProductId: productid.Shared},
	}
	script := windowsScript(v)
	if strings.ContainsFunc(script, func(r rune) bool { return r > unicode.MaxASCII }) {
		t.Errorf("the script depends on the code page:\n%s", script)
	}
	const want = "  '6A' = 'old'\n  '6B' = 'new'\n}\n$serials = @{\n  '6A' = 'a'\n  '6B' = 'b'\n}\n$products = @(\n  'VOLUME'\n  '0000001A VOL'\n)"
	if !strings.Contains(script, want) {
		t.Errorf("the script lacks\n%s", want)
	}
}

// TestClusterPortals: a host keeps its paths to each address that a gateway may have.
func TestClusterPortals(t *testing.T) {
	got := clusterPortals([]*metav1.Gateway{
		up("up", "192.0.2.1:3260", "[::]:3261", "$(id):3260"),
		{Name: "down", Portals: []string{"192.0.2.2:3260"}},
		{Name: "local", Up: true, UnannouncedPortals: []string{"127.0.0.1:3260"}},
	})
	if want := "[192.0.2.1:3260 *:3261 192.0.2.2:3260 127.0.0.1:3260]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

// TestTruncatedScript: a script that has not arrived completely does nothing.
func TestTruncatedScript(t *testing.T) {
	script := esxiScript(awkwardValues())
	newScriptHost(t, strings.TrimSuffix(script, ")\n")).run("yntax error", "", "NAME=iqn.2026-11.test:open")
}

func TestChooseGateways(t *testing.T) {
	var gateways []*metav1.Gateway
	var machines []*metav1.Machine
	zones := map[string]string{}
	for id := range uint64(12) {
		name := fmt.Sprint("g", id)
		zones[name] = fmt.Sprint("rack-", id/4)
		gateways = append(gateways, &metav1.Gateway{Id: id, Name: name})
		machines = append(machines, &metav1.Machine{Zone: zones[name], KnownDaemons: []*metav1.MachineDaemon{{Role: "gateway", Name: name}}})
	}
	everChosen := map[string]bool{}
	for i := range 50 {
		target := fmt.Sprint("iqn.2026-11.test:", i)
		chosen := chooseGateways(target, gateways[:11], nil, machines)
		inZone := map[string]bool{}
		var sessions []*metav1.Session
		for _, g := range chosen {
			everChosen[g.GetName()] = true
			inZone[zones[g.GetName()]] = true
			sessions = append(sessions, &metav1.Session{Gateway: g.GetName()})
		}
		if len(chosen) != scriptGatewaysMax || len(inZone) != 3 {
			t.Errorf("%s has %v in the zones %v", target, chosen, inZone)
		}
		if later := chooseGateways(target, gateways, sessions, machines); !slices.Equal(later, chosen) {
			t.Errorf("a new gateway changes the choice of %s from %v to %v", target, chosen, later)
		}
	}
	if len(everChosen) != 11 {
		t.Errorf("50 targets use only %v", everChosen)
	}
}

func TestReachableGateways(t *testing.T) {
	good := up("good", "0.0.0.0:3261", "192.0.2.1:3260")
	gateways, notes := reachableGateways([]*metav1.Gateway{
		good, up("wildcard", ":3260"), up("old", "$(id):3260"),
		{Name: "down", Portals: []string{"192.0.2.2:3260"}},
		{Name: "unplugged", Up: true, NoLink: true, Portals: []string{"192.0.2.3:3260"}},
		{Name: "local", Up: true, UnannouncedPortals: []string{"127.0.0.1:3260"}},
	})
	if !slices.Equal(gateways, []*metav1.Gateway{good}) || len(notes) != 4 {
		t.Errorf("%v %q", gateways, notes)
	}
}

// TestKeptIdentity: each script knows a volume by the name that its system derives from a kept identity. Linux's finds the path
// in a copy of sysfs, and takes it for a part of the multipath device.
func TestKeptIdentity(t *testing.T) {
	for _, c := range []struct{ designator, sysfs, wwid, esxi, windows string }{
		{"\x01\x03\x00\x08\x50\xab345678", "naa.50ab333435363738", "350ab333435363738", "50ab333435363738", "50AB333435363738"},
		{"\x01\x02\x00\x0812345678", "eui.3132333435363738", "23132333435363738", "eui.3132333435363738", "3132333435363738"},
		{"\x02\x01\x00\x08IET  1\x00\x00", `t10.IET  1\0\0`, "1IET_1", "t10.IET__10000", "IET  1"},
	} {
		v := awkwardValues()
		v.volumes = []*metav1.Volume{{Name: "db", Identity: &metav1.DiskIdentity{Designators: [][]byte{[]byte(c.designator)}}}}
		if !strings.Contains(esxiScript(v), "volumes='"+c.esxi+" db'") || !strings.Contains(windowsScript(v), "'"+c.windows+"' = 'db'") {
			t.Errorf("%s: ESXi's or Windows' script has another name", c.sysfs)
		}

		dir := t.TempDir()
		const unit, block = "device/target1/1:0/", "device/target1/1:0/block/sdx/"
		files := fstest.MapFS{
			unit + "wwid": {Data: []byte(c.sysfs)}, block + "size": {Data: []byte("8")},
			block + "holders/dm-0/dm/uuid": {Data: []byte("mpath-" + c.wwid)}, block + "holders/dm-0/dm/name": {Data: []byte("map")},
		}
		if err := os.CopyFS(dir, files); err != nil {
			t.Fatal(err)
		}
		script, parts := linuxScript(v), ""
		for _, pattern := range []string{`volumes=.*`, `find_wwid\(\).*`, `(?s)value\(\).*?\n\}`, `(?s)paths\(\).*?\n\)`} {
			parts += regexp.MustCompile(`\n` + pattern).FindString(script)
		}
		sh := exec.CommandContext(t.Context(), "sh", "-c", parts+`
			multipath() { :; }; multipathd() { :; }; sessions() { echo at . LOGGED_IN; }
			set -- $(paths); echo "$2 db" "$4"; echo "$volumes" /dev/mapper/map`)
		sh.Dir = dir
		out, err := sh.CombinedOutput()
		if lines := strings.Split(string(out), "\n"); err != nil || len(lines) != 3 || lines[0] != lines[1] {
			t.Errorf("%s: the path and the volume are\n%s%v", c.sysfs, out, err)
		}
	}
}
