package daemon

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/ashlar-storage/ashlar/configs"
)

// testConfig has a field of each type.
type testConfig struct {
	Zone   string        `yaml:"zone"`
	List   []string      `yaml:"metaservers"`
	Tick   time.Duration `yaml:"tick"`
	N      int           `yaml:"readers"`
	Bytes  int64         `yaml:"log-bytes"`
	Small  uint32        `yaml:"small"`
	On     bool          `yaml:"balance"`
	Share  float64       `yaml:"share"`
	Level  string        `yaml:"log-level"`
	Nested struct {
		Server string `yaml:"server"`
	} `yaml:"isns"`
}

func testDefaults() *testConfig {
	c := &testConfig{Zone: "zone-1", List: []string{"127.0.0.1:7400"}, Tick: time.Second, N: 16, Bytes: 1 << 30, Small: 2, On: true, Share: 0.5, Level: "info"}
	c.Nested.Server = "s"
	return c
}

// loadConfig loads a configuration as a daemon does.
func loadConfig(cfg any, path string, flags *pflag.FlagSet) (*Decoder, error) {
	d := NewDecoder(path)
	return d, d.load(cfg, os.LookupEnv, flags)
}

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestAsTyped: a text is what was typed, wherever it was, and a number what people read in it.
func TestAsTyped(t *testing.T) {
	for _, text := range []string{"1.10", "010", "007", "1e3", "true", "no", "0x1F", "2026-12-22", "~x", "1_0", "null-1", "12:30", ".5"} {
		c := testDefaults()
		if _, err := loadConfig(c, writeConfig(t, "zone: "+text+"\nmetaservers: [ "+strings.ReplaceAll(text, ":", "")+" ]\n"), nil); err != nil || c.Zone != text {
			t.Errorf("zone: %s is %q in a file, %v", text, c.Zone, err)
		}
		if c.List[0] != strings.ReplaceAll(text, ":", "") {
			t.Errorf("metaservers: [%s] is %q in a file", text, c.List)
		}
		t.Setenv("ASHLAR_ZONE", text)
		if _, err := loadConfig(c, "", nil); err != nil || c.Zone != text {
			t.Errorf("ASHLAR_ZONE=%s is %q, %v", text, c.Zone, err)
		}
		os.Unsetenv("ASHLAR_ZONE")
	}
	for text, want := range map[string]int{"12": 12, "1_000": 1000, "0x10": 16, "1e3": 1000, "4.0": 4, "0": 0, "-3": -3, `"7"`: 7} {
		c := testDefaults()
		if _, err := loadConfig(c, writeConfig(t, "readers: "+text+"\n"), nil); err != nil || c.N != want {
			t.Errorf("readers: %s is %d, %v", text, c.N, err)
		}
	}
}

func TestOrderOfSources(t *testing.T) {
	path := writeConfig(t, "zone: file\nisns:\n  server: file\ntick: 3s\nreaders: 3\nlog-level: file\n")
	t.Setenv("ASHLAR_ISNS_SERVER", "environment")
	t.Setenv("ASHLAR_TICK", "250ms")
	t.Setenv("ASHLAR_LOG_LEVEL", "debug")
	t.Setenv("ASHLAR_METASERVERS", " a:1, b:2 ,")
	t.Setenv("ASHLAR_ZONE", "")
	flags := pflag.NewFlagSet("t", pflag.ContinueOnError)
	flags.String("log-level", "", "")
	flags.String("other", "", "")
	if err := flags.Parse([]string{"--log-level", "warn"}); err != nil {
		t.Fatal(err)
	}
	got, want := testDefaults(), testDefaults()
	places, err := loadConfig(got, path, flags)
	if err != nil {
		t.Fatal(err)
	}
	want.Zone = ""
	want.Nested.Server = "environment"
	want.Tick = 250 * time.Millisecond
	want.N = 3
	want.Level = "warn"
	want.List = []string{"a:1", "b:2"}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	for key, want := range map[string]string{
		"readers": path + `:5: key "readers": bad`, "tick": `environment variable ASHLAR_TICK: key "tick": bad`,
		"log-level": `--log-level: key "log-level": bad`, "share": path + `: key "share", which is not set: bad`,
	} {
		if text := places.Explain(configs.Errorf(key, "bad")).Error(); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
	}
}

func TestRefused(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{"zone: a\nlisten-on: x\n", `c.yaml:2: unknown key "listen-on"`},
		{"log_level: x\n", `c.yaml:1: unknown key "log_level"`},
		{"Zone: a\n", `c.yaml:1: unknown key "Zone"`},
		{"zone: a\nzome:\n", `c.yaml:2: unknown key "zome"`},
		{"isns.server: a\n", `c.yaml:1: unknown key "isns.server"`},
		{"zone: {}\n", `c.yaml:1: key "zone": must be a single value`},
		{"isns: {host: x}\n", `c.yaml:1: unknown key "isns.host"`},
		{"# comment\n\ntick: soon\n", `c.yaml:3: key "tick": "soon" is not a duration`},
		{"tick: 5\n", `c.yaml:1: key "tick": "5" is not a duration`},
		{"readers: many\n", `c.yaml:1: key "readers": "many" is not a whole number`},
		{"readers: 3.9\n", `c.yaml:1: key "readers": "3.9" is not a whole number`},
		{"readers: 010\n", `c.yaml:1: key "readers": "010" has a leading zero`},
		{"small: -1\n", `c.yaml:1: key "small": -1 is out of range`},
		{"small: 4294967296\n", `c.yaml:1: key "small": 4294967296 is out of range`},
		{"balance: perhaps\n", `c.yaml:1: key "balance": "perhaps" is neither true nor false`},
		{"share: half\n", `c.yaml:1: key "share": "half" is not a number`},
		{"metaservers: {a: b}\n", `c.yaml:1: key "metaservers": must be a list`},
		{"metaservers: [[a]]\n", `c.yaml:1: key "metaservers": must be a list`},
		{"zone: [a]\n", `c.yaml:1: key "zone": must be a single value`},
		{"zone: a\n\nzone: b\n", `c.yaml:3: key "zone" is already set on line 1`},
		{"isns: x\n", `c.yaml:1: key "isns" must be a mapping`},
		{"- a\n", `c.yaml:1: the file must be a mapping`},
		{"zone: a\n  b: c\n", "c.yaml: yaml: line 2: mapping values are not allowed"},
		{"zone: rack\xe4\n", "c.yaml is neither UTF-8 nor UTF-16"},
		{"zone: @home\n", "c.yaml: yaml: found character that cannot start any token"},
		{"metaservers: [a\nzone: b\n", "c.yaml: yaml: line 1: did not find expected ',' or ']'"},
		{"zone: a\n---\nzone: b\n", "c.yaml:2: a second YAML document begins here"},
	} {
		if _, err := loadConfig(testDefaults(), writeConfig(t, c.text), nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %s", c.text, err, c.want)
		}
	}
	if _, err := loadConfig(testDefaults(), "/does/not/exist.yaml", nil); err == nil {
		t.Error("a missing file was accepted")
	}
	t.Setenv("ASHLAR_READERS", "")
	if _, err := loadConfig(testDefaults(), "", nil); err == nil || !strings.Contains(err.Error(), `environment variable ASHLAR_READERS: key "readers": "" is not`) {
		t.Errorf("an empty number: %v", err)
	}
}

// TestHarmless: these files say nothing, or the same in another way.
func TestHarmless(t *testing.T) {
	for _, text := range []string{"", "\n", "# nothing\n", "---\n", "zone:\n", "isns: {}\n", "\ufeffzone: zone-1\r\n"} {
		got := testDefaults()
		if _, err := loadConfig(got, writeConfig(t, text), nil); err != nil || !reflect.DeepEqual(got, testDefaults()) {
			t.Errorf("%q: %v, %+v", text, err, got)
		}
	}
}
