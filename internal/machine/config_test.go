package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/internal/machine/daemon"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const minimal = "name: m1\nzone: z\naddress: 10.0.0.1\n"

func mustParse(t *testing.T, text string) *Config {
	t.Helper()
	c, err := parse("m.yaml", []byte(text), true)
	check(t, err)
	return c
}

// generated returns the configuration that a daemon would read.
func generated(t *testing.T, c *Config, name string) daemon.Config {
	t.Helper()
	specs, err := c.plan()
	check(t, err)
	for _, s := range specs {
		for _, r := range daemon.Roles {
			if s.name == name && s.role == r.Name {
				file := filepath.Join(t.TempDir(), "c.yaml")
				check(t, os.WriteFile(file, []byte(s.text), 0o600))
				cfg, err := r.Load(file, nil)
				check(t, err)
				return cfg
			}
		}
	}
	t.Fatalf("no daemon %s", name)
	return nil
}

func TestExampleHasAllKeysWithDefaults(t *testing.T) {
	text, err := os.ReadFile("../../configs/machine.yaml")
	check(t, err)
	for field := range reflect.TypeFor[Config]().Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if !strings.Contains(string(text), "\n"+key+":") {
			t.Errorf("configs/machine.yaml lacks the key %s", key)
		}
	}
	want := Default()
	want.Name = "m1"
	want.Zone = "m1"
	want.Address = "10.0.0.1"
	want.Disks = []Disk{{Number: 1, Dir: "/srv/d1"}}
	if got := mustParse(t, string(text)); got.Version() != want.Version() {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestMistakesNameLineAndKey(t *testing.T) {
	const disk = minimal + "disks:\n  - number: 1\n    dir: /srv/a\n"
	for text, want := range map[string]string{
		"":                                       "m.yaml is empty",
		"name: m1\nzone: z\n":                    `m.yaml: key "address", which is not set`,
		"name: m 1\n":                            `m.yaml:1: key "name"`,
		"name: m\nzone: z\naddress: 10.0.0.1/24": `m.yaml:3: key "address"`,
		minimal + "disk: /srv/d1\n":              `m.yaml:4: unknown key "disk"`,
		minimal + "name: m2\n":                   `m.yaml:4: key "name" is already set on line 1`,
		minimal + "roles: [console]\n":           `m.yaml:4: key "roles"`,
		minimal + "portals: [10.0.0.1]\n":        `m.yaml:4: key "portals": "10.0.0.1" is not HOST:PORT: the port is missing`,
		minimal + "portals: [':7400']\n":         `m.yaml:4: key "portals": gateway would use :7400, which metaserver uses too`,
		minimal + "etcd: [ftp://a:1]\n":          `m.yaml:4: key "etcd"`,
		minimal + "dir: data\n":                  `m.yaml:4: key "dir"`,
		minimal + "standalone-etcd: true\n":      `m.yaml:4: key "standalone-etcd"`,
		minimal + "disks: /srv/d1\n":             `m.yaml:4: key "disks": must be a list`,
		minimal + "disks: [/srv/d1]\n":           `m.yaml:4: key "disks[0]" must be a mapping`,
		minimal + "disks:\n  - dir: /srv/d1\n":   `m.yaml:5: key "disks[0].number"`,
		disk + "roles: [gateway]\n":              `key "disks": a machine with disks needs the role chunkserver`,
		disk + "  - {number: 1, dir: /srv/b}":    `m.yaml:7: key "disks[1].number": another disk has the number 1: use 2`,
		disk + "  - {number: 2, dir: /srv/a/}":   `m.yaml:7: key "disks[1].dir": another disk`,
		disk + "  - {number: 2, dir: /dev/sdb}":  `m.yaml:7: key "disks[1].dir": "/dev/sdb" names a device`,

		disk + "    overrides: {dir: /b}":                                         `m.yaml:7: key "disks[0].overrides.dir"`,
		disk + "    overrides:\n      scrub: {interval: 1s}":                      `m.yaml:8: key "disks[0].overrides.scrub.interval"`,
		disk + "overrides:\n  chunkserver:\n    readers: 0":                       `m.yaml:9: key "overrides.chunkserver.readers"`,
		disk + "overrides:\n  chunkserver:\n    readers: 010":                     `m.yaml:9: key "overrides.chunkserver.readers": "010" has a leading zero`,
		disk + "overrides:\n  chunkserver:\n    reader: 1":                        `m.yaml:9: unknown key "overrides.chunkserver.reader"`,
		disk + "overrides:\n  chunkservers: {}":                                   `m.yaml:8: key "overrides.chunkservers": there is no such daemon`,
		disk + "overrides:\n  console: {anonymous: true}":                         `m.yaml:8: unknown key "overrides.console.anonymous"`,
		disk + "overrides: &a\n  gateway: *a":                                     `that no alias refers to itself`,
		disk + "overrides:\n  metaserver: {listen: '10.0.0.1:7500'}":              `m.yaml:8: key "overrides.metaserver.listen": metaserver would use 10.0.0.1:7500`,
		disk + "overrides:\n  metaserver: {seal-key-file: /nonexistent/seal.key}": `m.yaml:8: key "overrides.metaserver.seal-key-file"`,
	} {
		if _, err := parse("m.yaml", []byte(text), true); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	if _, err := parse("m.yaml", []byte(minimal+"overrides: {metaserver: {seal-key-file: /nonexistent/seal.key}}"), false); err != nil {
		t.Errorf("a file that the metaserver lacks keeps the whole machine from starting: %v", err)
	}
	if _, err := Load(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
}

func TestOverridesWin(t *testing.T) {
	c := mustParse(t, minimal+`
disks:
  - {number: 1, dir: /srv/a}
  - {number: 3, dir: /srv/b, pool: fast, overrides: {readers: 3, zone: 1.10}}
overrides:
  chunkserver: {readers: 2, reserve-bytes: 2G, scrub: {interval: 14d}}
  gateway: {admin-listen: ""}
`)
	a := generated(t, c, "chunkserver-1").(*daemon.ChunkserverConfig)
	b := generated(t, c, "chunkserver-3").(*daemon.ChunkserverConfig)
	gateway := generated(t, c, "gateway").(*daemon.GatewayConfig)
	meta := generated(t, c, "metaserver").(*daemon.MetaserverConfig)
	got := fmt.Sprintln(a.Readers, a.Zone, a.Server, a.Pool, b.Readers, b.Zone, b.Pool, b.Listen, b.AdminListen, b.Reserve>>30, b.Scrub.Interval,
		b.Scrub.RateMax>>20, gateway.Name, gateway.Portals, gateway.AdminListen == "", meta.Name, meta.Listen)
	if want := "2 z m1 default 3 1.10 fast 10.0.0.1:7502 10.0.0.1:7602 2 336h0m0s 64 m1 [10.0.0.1:3260] true m1 10.0.0.1:7400\n"; got != want {
		t.Errorf("got  %swant %s", got, want)
	}
}

func TestSaveKeepsValuesAndComments(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etc", "ashlar", "machine.yaml")
	c := mustParse(t, "name: m1\nzone: 1.10\naddress: fd00::1\n")
	c.Overrides = map[string]map[string]any{"metaserver": {"lease": 7 * time.Second, "replicas": uint8(5)}, "gateway": {"advertise": []any{"a:1"}}}
	check(t, c.Save(file))
	loaded, err := Load(file)
	check(t, err)
	if loaded.Version() != c.Version() || loaded.Zone != "1.10" || loaded.MetaAddress() != "[fd00::1]:7400" {
		t.Errorf("saved %+v, loaded %+v", c, loaded)
	}

	check(t, os.WriteFile(file, []byte("# top\n\n# of name\n"+minimal+
		"roles: [chunkserver] # of roles\ndisks:\n  # gone\n  - {number: 1, dir: /a}\n  # bay 2\n  - number: 2\n    dir: /b # of b\n"), 0o600))
	c, err = Load(file)
	check(t, err)
	c.Disks = c.Disks[1:]
	check(t, c.Save(file))
	check(t, c.Save(file))
	text, err := os.ReadFile(file)
	check(t, err)
	for comment, want := range map[string]int{"# top": 1, "# of name": 1, "# of roles": 1, "# bay 2": 1, "/b # of b": 1, "# gone": 0} {
		if strings.Count(string(text), comment) != want {
			t.Errorf("want %q %d times in:\n%s", comment, want, text)
		}
	}

	c.Address = ""
	if err := c.Save(file); err == nil {
		t.Error("an invalid configuration was saved")
	}
}

// TestAdoptKeepsEverySetting compares the generated configurations with those of the daemons that were started by hand.
func TestAdoptKeepsEverySetting(t *testing.T) {
	dir := t.TempDir()
	byHand := func(r daemon.Role, text string, env ...string) daemon.Config {
		check(t, os.WriteFile(filepath.Join(dir, "c.yaml"), []byte(text), 0o600))
		cfg, err := r.ConfigOf([]string{"--config=c.yaml", "--log-level", "debug"}, env, dir)
		check(t, err)
		return cfg
	}
	const common = "metaservers: [a:7400, b:7400]\ntick: 50ms\n"
	want := map[string]daemon.Config{
		"etcd":          byHand(daemon.Etcd, "listen: 10.0.0.1:2379"),
		"metaserver":    byHand(daemon.Metaserver, "listen: ':7400'\nadvertise: a:7400\netcd: [10.0.0.1:2379]"),
		"chunkserver-2": byHand(daemon.Chunkserver, common+"dir: d2\nlisten: 10.0.0.1:7501\nzone: 1.10\nscrub: {interval: 1h}", "ASHLAR_READERS=5"),
		"chunkserver-1": byHand(daemon.Chunkserver, common+"dir: /d1\nlisten: 10.0.0.1:9000\npool: slow\nadmin-listen: ''"),
		"gateway":       byHand(daemon.Gateway, "name: gateway-7\nportals: [10.1.0.1:3260, 10.2.0.1:3260]", "ASHLAR_LOG_LEVEL=warn"),
	}
	if c := want["chunkserver-2"].(*daemon.ChunkserverConfig); c.Dir != dir+"/d2" || c.Readers != 5 || want["gateway"].Base().LogLevel != "debug" {
		t.Errorf("the working directory, the environment or a flag was ignored: %+v", c)
	}
	c := mustParse(t, minimal)
	check(t, c.Adopt([]daemon.Config{want["etcd"], want["metaserver"], want["chunkserver-2"], want["chunkserver-1"], want["gateway"]}))
	file := filepath.Join(dir, "machine.yaml")
	check(t, c.Save(file))
	c, err := Load(file)
	check(t, err)
	for name, cfg := range want {
		got, _ := daemon.MarshalConfig(generated(t, c, name))
		if text, _ := daemon.MarshalConfig(cfg); string(got) != string(text) {
			t.Errorf("%s gets\n%s\ninstead of\n%s", name, got, text)
		}
	}
	c.Disks = append(c.Disks, Disk{Number: 3, Dir: "/d3"})
	check(t, c.Validate())
	if added := generated(t, c, "chunkserver-3").(*daemon.ChunkserverConfig); added.Tick != 50*time.Millisecond || len(added.Metaservers) != 2 {
		t.Errorf("a new disk lacks the settings of the others: %+v", added)
	}
}

// FuzzConfig: a panic of the supervisor would end all daemons, so no content of the file may cause one.
func FuzzConfig(f *testing.F) {
	f.Add(minimal + "disks: [{number: 1, dir: /a, overrides: &o {readers: 2, scrub: {interval: 1h}}}]\noverrides: {chunkserver: *o}\n")
	f.Add(minimal + "etcd: [a:1]\nstandalone-etcd: true\noverrides: {etcd: {dir: '', listen: '', admin-listen: ''}}\n")
	f.Add(minimal + "overrides: {console: {listen: ':1'}, gateway: {metaservers: [a:1]}}\n")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := parse("m.yaml", []byte(text), false)
		if err != nil {
			return
		}
		specs, err := c.plan()
		check(t, err)
		for _, s := range specs {
			(&process{spec: s}).status()
		}
		saved, err := encode(c)
		check(t, err)
		again, err := parse("m.yaml", saved, false)
		if err != nil || again.Version() != c.Version() || again.ConsoleURL() != c.ConsoleURL() || len(again.Metaservers()) == 0 {
			t.Errorf("the copy of the last valid file differs (%v):\n%s", err, saved)
		}
	})
}
