package names

import (
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

func TestNames(t *testing.T) {
	for _, c := range []struct {
		name              string
		target, initiator bool
	}{
		{"iqn.2026-11.dev.ashlar:demo", true, true},
		{"IQN.2026-11.dev.Ashlar:Demo", true, true},
		{"iqn.1991-05.com.microsoft:host.example.com", true, true},
		{"iqn.1993-08.org.debian:01:d0c9f2b9c3a", true, true},
		{"iqn.2026-11.com.example", true, true},
		{"iqn.1991-05.com.microsoft:host_1", false, true},
		{"eui.02004567A425678D", true, true},
		{"naa.52004567BA64678D", true, true},
		{"naa.62004567BA64678D0123456789ABCDEF", true, true},
		{"", false, false},
		{"iqn", false, false},
		{"iqn.2026-13.com.example:x", false, true},
		{"iqn.26-11.com.example:x", false, false},
		{"iqn.2026-11.com.example:", false, true},
		{"iqn.2026-11.-com:x", false, true},
		{"iqn.2026-11.com.example:a b", false, false},
		{"iqn.2026-11.com.example:a/b", false, true},
		{"iqn.2026-11.com.example:ä", false, true},
		{"iqn.2026-11.com.example:a\x00", false, false},
		{"iqn.2026-11.com.example:a\n", false, false},
		{"iqn.2026-11.com.example:a,b", false, false},
		{"iqn.2026-11.com.example:a=b", false, false},
		{"eui.02004567A425678", false, false},
		{"naa.52004567BA64678D01", false, false},
		{"naa.52004567BA64678G", false, false},
		{"iqn.2026-11.com.example:" + strings.Repeat("x", 199), true, true},
		{"iqn.2026-11.com.example:" + strings.Repeat("x", 200), false, false},
		{"*", false, false},
	} {
		got, err := Target(c.name)
		if (err == nil) != c.target || c.target && got != strings.ToLower(c.name) {
			t.Errorf("target %q: %q, %v", c.name, got, err)
		}
		if err != nil && !apierr.Is(err, apierr.Invalid) {
			t.Errorf("target %q: %v is no refusal of what is invalid", c.name, err)
		}
		if got, err = Initiator(c.name); (err == nil) != c.initiator || c.initiator && got != strings.ToLower(c.name) {
			t.Errorf("initiator %q: %q, %v", c.name, got, err)
		}
	}
}

// FuzzName: what is accepted is short, can be a part of other names, and is accepted again as it is.
func FuzzName(f *testing.F) {
	for _, s := range []string{"iqn.2026-11.dev.ashlar:demo", "eui.02004567A425678D", "naa.52004567BA64678D", "iqn.2026-11.a", "\x00", "IQN."} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		n, err := Initiator(s)
		if err != nil {
			return
		}
		again, err := Initiator(n)
		if err != nil || again != n || len(n) > iscsiname.Max {
			t.Errorf("%q became %q, then %q, %v", s, n, again, err)
		}
		if strings.ContainsAny(n, " ,=\n\x00\x7f") || strings.ToLower(n) != n {
			t.Errorf("%q was taken", n)
		}
	})
}
