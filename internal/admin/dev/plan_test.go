package dev

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestLoopbackBackupAdmin(t *testing.T) {
	for _, c := range []struct {
		meta         string
		closed, want bool
	}{{"127.0.0.1:7400", false, true}, {"127.0.0.1:7400", true, false}, {"192.0.2.1:7400", false, false}} {
		cfg := (&options{meta: c.meta, closed: c.closed, metaservers: 1}).metaserver(0, "")
		if got := len(cfg.LoopbackCalls()) > 0; got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
		cfg.LoopbackBackupAdmin = true
		if (cfg.Validate() == nil) != strings.HasPrefix(c.meta, "127.") {
			t.Errorf("%+v: %v", c, cfg.Validate())
		}
	}
}

func TestDevOptions(t *testing.T) {
	good := func() *options {
		return &options{
			dir: "d", portal: "127.0.0.1:3260", meta: "127.0.0.1:7400", metaservers: 2, chunkservers: 3, gateways: 2,
			volume: "demo=4GiB", logLevel: "info",
		}
	}
	o := good()
	if err := o.complete(); err != nil {
		t.Fatal(err)
	}
	if o.volumeName != "demo" || o.volumeSize != 4<<30 || !reflect.DeepEqual(o.metaAddresses(), []string{"127.0.0.1:7400", "127.0.0.1:7401"}) {
		t.Fatalf("%+v", o)
	}
	for want, change := range map[string]func(*options){
		"--volume":       func(o *options) { o.volume = "demo" },
		"--volume: ":     func(o *options) { o.volume = "demo=4GG" },
		"--volume \"my":  func(o *options) { o.volume = "my_vol=4GiB" },
		"--chunkservers": func(o *options) { o.chunkservers = 2 },
		"--gateways":     func(o *options) { o.gateways = 0 },
		"--zones":        func(o *options) { o.zones = 4 },
		"--portal":       func(o *options) { o.portal = "3260" },
		"--meta":         func(o *options) { o.meta = "127.0.0.1:65500" },
		"--restart":      func(o *options) { o.restart = true },
		"--log-level":    func(o *options) { o.logLevel = "loud" },
		"--dir":          func(o *options) { o.dir = "" },
		"--etcd":         func(o *options) { o.etcd = []string{"here"} },
		"demo=4GiB":      func(o *options) { o.volume = "demo=4" },
		"127.0.0.1:7400": func(o *options) { o.meta = ":7400" },
	} {
		o := good()
		change(o)
		if err := o.complete(); err == nil || !strings.Contains(err.Error(), strings.TrimSuffix(want, ": ")) {
			t.Errorf("%s: got %v", want, err)
		}
	}
}

// TestPlanHasNoPortTwice: the portals are on the ports that the workers prefer.
func TestPlanHasNoPortTwice(t *testing.T) {
	o := &options{
		dir: t.TempDir(), portal: "127.0.0.1:7470", meta: "127.0.0.1:7400", metaservers: 9, chunkservers: 20, gateways: 9,
		workers: 5, volume: "demo=4GiB", logLevel: "info",
	}
	if err := o.complete(); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(o.dir, "conf"), 0o700); err != nil {
		t.Fatal(err)
	}
	all, err := plan(o)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]string{}
	claim := func(address, who string) {
		if other, ok := seen[address]; ok {
			t.Errorf("%s and %s both listen on %s", other, who, address)
		}
		seen[address] = who
	}
	for _, i := range all {
		for _, address := range i.addresses() {
			claim(address, i.name())
		}
		if _, err := os.Stat(i.configFile(o.dir)); err != nil {
			t.Error(err)
		}
	}
	if len(all) != 1+9+20+9+5 {
		t.Fatalf("%d daemons", len(all))
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestUnreadableSealKeyIsKept(t *testing.T) {
	path := filepath.Join(t.TempDir(), "seal.key")
	if err := os.Symlink("seal.key", path); err != nil { // a loop, which root cannot read either
		t.Fatal(err)
	}
	if makeSealKey(path) == nil {
		t.Error("the key was replaced")
	}
}
