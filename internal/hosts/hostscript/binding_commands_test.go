package hostscript

import (
	"strings"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// TestWildcardPortal: an address that stands for all of a gateway's is in no command for the host.
func TestWildcardPortal(t *testing.T) {
	for _, p := range []string{"0.0.0.0:3260", "[::]:3260", ":3260"} {
		b := bound("", up("a", p))
		wantLines(t, b, "esxi", "set -- GATEWAY:3260")
		wantLines(t, b, "windows", "  @{ Address = 'GATEWAY'; Port = 3260 }")
		if text := strings.Join(allLines(b), "\n"); !strings.Contains(text, "portal=GATEWAY:3260") || !strings.Contains(text, "GATEWAY stands for") {
			t.Errorf("%s: %s", p, text)
		}
	}
}

// TestQuoted: the commands for the host can be pasted whatever the user is called.
func TestQuoted(t *testing.T) {
	b := bound("o'neil x", up("a", "10.0.0.1:3260"))
	b.Initiator = "iqn.a;b"
	wantLines(t, b, "linux", `    'iqn.a;b') user='o'\''neil x' ;;`)
	wantLines(t, b, "windows", `  'iqn.a;b' = @{ User = 'o''neil x'; Secret = '' }`)
	text := strings.Join(allLines(b), "\n")
	for _, want := range []string{`name='iqn.a;b' `, `user='o'\''neil x',`, "print windows >attach.ps1"} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is not in\n%s", want, text)
		}
	}
}

// TestPlaceholder: programs put the secret into the commands by replacing the word SECRET.
func TestPlaceholder(t *testing.T) {
	b := bound("SECRETARIAT", up("a", "10.0.0.1:3260"))
	b.Volume = "TOP-SECRET"
	b.volume = &metav1.Volume{Name: b.Volume, Naa: []byte{0x6a}}
	if text := strings.Join(b.Commands(FindSystem("qemu")), "\n"); strings.Count(text, "SECRET") != 1 {
		t.Errorf("the word is not there exactly once:\n%s", text)
	}
	for _, system := range []string{"linux", "windows", "esxi"} {
		text := strings.Join(b.Commands(FindSystem(system)), "\n")
		if strings.Count(text, "SECRET") != 1 || !strings.Contains(text, " SECRET\n") {
			t.Errorf("%s: the word is not there exactly once, at the end of a line:\n%s", system, text)
		}
	}
}
