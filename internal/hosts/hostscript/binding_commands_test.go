package hostscript

import (
	"strings"
	"testing"
)

// TestWildcardPortal: an address that stands for all of a gateway's is in no command for the host.
func TestWildcardPortal(t *testing.T) {
	for _, p := range []string{"0.0.0.0:3260", "[::]:3260", ":3260"} {
		o := Binding{Target: "iqn.2026-11.com.example:t", Initiator: "iqn.2026-11.com.example:h", Portals: []string{p}}
		text := strings.Join(o.All(), "\n")
		if strings.Contains(text, " "+p) || strings.Contains(text, "/"+p) || strings.Count(text, "GATEWAY") < 5 {
			t.Errorf("%s: %s", p, text)
		}
	}
}

// TestQuoted: the commands for the host can be pasted whatever the user is called.
func TestQuoted(t *testing.T) {
	o := Binding{Target: "iqn.x", Portals: []string{"10.0.0.1:3260"}, ChapUser: "o'neil x", Initiator: "iqn.a;b"}
	text := strings.Join(o.All(), "\n")
	for _, want := range []string{`username -v 'o'\''neil x'`, `-ChapUsername 'o''neil x' -`, `name='iqn.a;b' `, `user='o'\''neil x',`} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is not in\n%s", want, text)
		}
	}
	o.ChapUser = "o’neil"
	if text := strings.Join(o.Commands(FindSystem("windows")), "\n"); !strings.Contains(text, "-ChapUsername 'o’’neil' -") {
		t.Errorf("PowerShell ends the name early:\n%s", text)
	}
	o.ChapUser = "host-1"
	for _, want := range []string{"username -v host-1\n", "file.user=host-1,"} {
		if text := strings.Join(o.All(), "\n"); !strings.Contains(text, want) {
			t.Errorf("%s is not in\n%s", want, text)
		}
	}
}
