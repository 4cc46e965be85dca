package sanurl

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for in, want := range map[string]string{
		"iscsi://Old-SAN":                            "iscsi://old-san:3260",
		" ISCSI://10.0.0.1:03261/ ":                  "iscsi://10.0.0.1:3261",
		"iscsi://[FD00:0::1]/iqn.2000-01.com.x:T-1/": "iscsi://[fd00::1]:3260/iqn.2000-01.com.x:T-1",
		"iscsi://[::1]:1/eui.0123456789abcdef/007":   "iscsi://[::1]:1/eui.0123456789abcdef/7",
		"iscsi://san/disks/0":                        "iscsi://san:3260/disks/0",
	} {
		u, err := Parse(in)
		if err != nil || u.String() != want {
			t.Errorf("%q: %s, %v; want %s", in, u, err, want)
		}
		if again, err := Parse(want); err != nil || again != u {
			t.Errorf("%q: %+v, %v; want %+v", want, again, err, u)
		}
	}
}

func TestParseRefuses(t *testing.T) {
	for in, want := range map[string]string{
		"san":                                    "must have the form",
		"iscsi://":                               "HOST or HOST:PORT",
		"iscsi://user%hidden@san/t/1":            "user name",
		"iscsi://user:hid/den@san":               "user name",
		"iscsi://san/t/1?target_password=hidden": "user name",
		"iscsi://user%hidden":                    "HOST or HOST:PORT",
		"iscsi://user:hidden":                    "port",
		"iscsi://san:0":                          "port",
		"iscsi://a b":                            "HOST or HOST:PORT",
		"iscsi://san/3":                          "name of a target",
		"iscsi://san//3":                         "name of a target",
		"iscsi://san/a b":                        "name of a target",
		"iscsi://san/t/16384":                    "from 0 to 16383",
		"iscsi://san/t/-1":                       "from 0 to 16383",
		"iscsi://san/t/1/2":                      "must end",
	} {
		if _, err := Parse(in); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hid") {
			t.Errorf("%q: %v; want %q, and no secret", in, err, want)
		}
	}
}

func TestContains(t *testing.T) {
	lun := URL{Portal: "san:3260", Target: "Disks"}.WithLUN(0)
	for in, want := range map[string]bool{
		"iscsi://san": true, "iscsi://san/disks": true, "iscsi://san/Disks/0": true,
		"iscsi://san:1": false, "iscsi://san/other": false, "iscsi://san/disks/1": false,
	} {
		if u, err := Parse(in); err != nil || u.Contains(lun) != want {
			t.Errorf("%s contains %s: want %v (%v)", in, lun, want, err)
		}
	}
}
