package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestUnits(t *testing.T) {
	for text, want := range map[string]int64{"2T": 2 << 40, "10 GiB": 10 << 30, "1.5g": 3 << 29, "1e9": 1e9, "4096": 4096} {
		c := testDefaults()
		if _, err := loadConfig(c, writeConfig(t, "tick: 7d\nlog-bytes: "+text), nil); err != nil || c.Bytes != want || c.Tick != 7*24*time.Hour {
			t.Errorf("%s: %d, %v, %v", text, c.Bytes, c.Tick, err)
		}
	}
	t.Setenv("ASHLAR_LOG_BYTES", "3M")
	c := testDefaults()
	if _, err := loadConfig(c, "", nil); err != nil || c.Bytes != 3<<20 {
		t.Errorf("from the environment: %d, %v", c.Bytes, err)
	}
}

func TestCauseAndLine(t *testing.T) {
	for text, want := range map[string]string{
		"log-bytes: 2TT\n":                          `:1: key "log-bytes": "2TT" is not a size`,
		"```yaml\nzone: a\n```\n":                   "cannot start any token",
		"log-bytes: 010\n":                          "has a leading zero",
		"readers: 2K\n":                             "is not a whole number",
		"# a\u00a0b\nzone:\u00a0a\ntick: 1s\n":      "line 3: mapping values are not allowed",
		"tick: 1s\nzone:\u00a0a\n":                  "line 2: could not find expected ':'",
		"isns:\n\u00a0\u00a0server: a\n":            ":2: the line has an invisible character (U+00A0)",
		"tick: 1s\n\u200bzone: a\n":                 ":2: the line has an invisible character (U+200B)",
		"tick: 1s\n\nzone: a\x01\n":                 "control characters are not allowed",
		"tick: 1s\r\nisns:\r\n\tserver: a\r\n":      "line 3: found character that cannot start any token",
		"zone:a\ntick: 1s\n":                        "line 2: mapping values are not allowed",
		"tick: 1s\nzone = a\nreaders: 1\n":          "line 2: could not find expected ':'",
		"tick: 1s\nzone: \xe4\n":                    "with a byte-order mark, in line 2",
		"tick: 1s\nzone: *a\n":                      ": a value that begins with *",
		"tick: 1s\nisns:\n   server: a\n zone: b\n": "line 3: did not find expected key",
	} {
		if _, err := loadConfig(testDefaults(), writeConfig(t, text), nil); err == nil || !strings.Contains(strings.Split(err.Error(), "\n")[0], want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	if _, err := loadConfig(testDefaults(), "/dev/zero", nil); err == nil || !strings.Contains(err.Error(), "larger than 1MiB") {
		t.Errorf("a device as the file: %v", err)
	}
}

// TestNoFalseAlarm: a section whose keys are commented out keeps its defaults, and joiners belong to some scripts.
func TestNoFalseAlarm(t *testing.T) {
	for _, text := range []string{"isns:\n  # server: a\n", "zone: \u0645\u06cc\u200c\u0634\n", "zone: 'a\u00a0b' # c\u00a0d\n"} {
		c := testDefaults()
		if d, err := loadConfig(c, writeConfig(t, text), nil); err != nil || len(d.warnings) > 0 || c.Nested.Server != "s" {
			t.Errorf("%q: %v, %v", text, d.warnings, err)
		}
	}
}

// TestTildeWithData: a directory named ~ that exists may hold data, which must open.
func TestTildeWithData(t *testing.T) {
	t.Chdir(t.TempDir())
	if checkPath(dirKey, "~/disk") == nil {
		t.Error("~/disk was accepted")
	}
	if err := os.MkdirAll(filepath.Join("~", "disk"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := checkPath(dirKey, "~/disk"); err != nil {
		t.Error(err)
	}
}

// TestAnotherProgramsFile: the error lists the first mistakes, and counts the others.
func TestAnotherProgramsFile(t *testing.T) {
	var text strings.Builder
	for n := range 10_000 {
		fmt.Fprintf(&text, "k%d: 1\n", n)
	}
	_, err := loadConfig(testDefaults(), writeConfig(t, text.String()), nil)
	lines := strings.Split(fmt.Sprint(err), "\n")
	if len(lines) != 11 || !strings.HasSuffix(lines[9], `:10: unknown key "k9"`) || !strings.HasPrefix(lines[10], "and 9990 more") {
		t.Errorf("%.2000v", err)
	}
}
