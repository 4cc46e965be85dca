package contexts

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const sampleContexts = "current: a\ncontexts:\n  a:\n    metaservers: [127.0.0.1:7400]\n    authority: 00\n    token: secret\n"

func writeContexts(t *testing.T, text string) {
	t.Helper()
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	if err := os.Mkdir(filepath.Dir(Path()), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(Path(), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestErrorsNameTheLine: an error has the line and the cause, and never the token.
func TestErrorsNameTheLine(t *testing.T) {
	for _, c := range []struct{ old, now, want string }{
		{"    token", "\ttoken", ": yaml: line 5: found a tab character"},
		{"    token", "\u00a0\u00a0\u00a0\u00a0token", ":6: the line has an invisible character (U+00A0)"},
		{"token: ", "token:", ": yaml: line 6: could not find expected ':'"},
		{"secret", "*secret", ": a value that begins with *"},
		{"secret", "[secret]", ":6: expected a single value"},
		{"    token", "  token", ":6: expected KEY: VALUE"},
		{"[127.0.0.1:7400]", "secret", ":4: metaservers is a list"},
		{"authority", "token", ":6: the key appears twice"},
		{"    token", "---\ntoken", ":6: a second YAML document"},
	} {
		writeContexts(t, strings.Replace(sampleContexts, c.old, c.now, 1))
		if _, err := Load(); err == nil || !strings.Contains(err.Error(), "contexts.yaml"+c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want %s", c.now, err, c.want)
		}
	}
}

func TestUpdateKeepsMistypedKeys(t *testing.T) {
	for _, key := range []string{"token", "contexts"} {
		writeContexts(t, strings.Replace(sampleContexts, key, "typo", 1))
		err := Update(func(*File) error { return nil })
		if text, _ := os.ReadFile(Path()); err != nil || !strings.Contains(string(text), "secret") {
			t.Errorf("%s is mistyped: %v\n%s", key, err, text)
		}
	}
}
