package selftest

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

func TestParseURL(t *testing.T) {
	for s, want := range map[string]URL{
		"iscsi://127.0.0.1/iqn.2026-11.dev:x/0":              {Portal: "127.0.0.1:3260", Target: "iqn.2026-11.dev:x"},
		"iscsi://host:3261/iqn.2026-11.dev:x/16383":          {Portal: "host:3261", Target: "iqn.2026-11.dev:x", LUN: 16383},
		"iscsi://[::1]:3261/iqn.2026-11.dev:x/1":             {Portal: "[::1]:3261", Target: "iqn.2026-11.dev:x", LUN: 1},
		"iscsi://[fe80::1]/iqn.2026-11.dev:x/1":              {Portal: "[fe80::1]:3260", Target: "iqn.2026-11.dev:x", LUN: 1},
		"iscsi://user%se@cret@host/iqn.2026-11.dev:x/1":      {Portal: "host:3260", Target: "iqn.2026-11.dev:x", LUN: 1, User: "user", Secret: "se@cret"},
		"iscsi://user@10.0.0.1:860/eui.0123456789abcdef/255": {Portal: "10.0.0.1:860", Target: "eui.0123456789abcdef", LUN: 255, User: "user"},
	} {
		if got, err := ParseURL(s); err != nil || got != want {
			t.Errorf("%s: %+v, %v", s, got, err)
		}
	}
	for _, s := range []string{"", "host/iqn/0", "iscsi://host/iqn", "iscsi://host/iqn/", "iscsi:///iqn/0", "iscsi://host//0", "iscsi://host/iqn/16384", "iscsi://host/iqn/-1", "iscsi://h/i/0/1"} {
		if u, err := ParseURL(s); !errors.Is(err, errURL) {
			t.Errorf("%s: %+v, %v", s, u, err)
		}
	}
}

func TestParseRange(t *testing.T) {
	for s, want := range map[string]Range{"": {}, "all": AllBlocks, "0-8191": {0, 8192}, "100-100": {100, 1}} {
		if got, err := ParseRange(s); err != nil || got != want {
			t.Errorf("%q: %+v, %v", s, got, err)
		}
	}
	for _, s := range []string{"0", "5-4", "-", "a-b", "0-", "-1", "0-1-2", "everything"} {
		if got, err := ParseRange(s); !errors.Is(err, errRange) {
			t.Errorf("%q: %+v, %v", s, got, err)
		}
	}
}

// TestLoginAdvice: a login that is refused comes with the flag that helps.
func TestLoginAdvice(t *testing.T) {
	for status, want := range map[[2]byte]string{{2, 1}: "--secret-file", {2, 2}: "--initiator", {2, 3}: "the target does not exist", {1, 1}: "another portal", {3, 0}: ""} {
		err := fmt.Errorf("dial: %w", &wire.LoginError{Class: status[0], Detail: status[1]})
		if got := loginAdvice(err); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%v: %q, want %q", status, got, want)
		}
	}
	none := &wire.StatusError{Status: wire.CheckCondition, Sense: wire.Sense{Key: 5, ASC: 0x25}}
	if got := loginAdvice(none); got != ": the target has no such LUN for this initiator" {
		t.Errorf("no LUN: %q", got)
	}
	if got := loginAdvice(errors.New("refused")); got != "" {
		t.Errorf("no login: %q", got)
	}
}
