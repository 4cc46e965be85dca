package apistate

import (
	"strings"
	"testing"
)

func TestInternal(t *testing.T) {
	for text, want := range map[string]string{
		"Disk 3 on m2 is offline.":                                  "",
		"Drain it (ashlar chunkserver drain 3).":                    "",
		"Remove it (ashlar cluster remove-metaserver m2).":          "",
		`Correct the setting "etcd-user".`:                          "",
		"Run ashlar cluster status, and restart chunkserver 3.":     "chunkserver",
		"Copysets have no quorum.":                                  "Copysets",
		"Read the log (journalctl -u ashlar) of the leader's disk.": "leader",
	} {
		if got := Internal(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestShortCause(t *testing.T) {
	for cause, want := range map[string]string{
		"":                                      "",
		"open /srv/d1/log: input/output error.": "open /srv/d1/log: input/output error",
		"copyset 3: chunkserver 2: write: no space left":       "write: no space left",
		"no data of chunkserver 3: is it mounted? It was.":     "is it mounted?",
		"copyset 3 has had no leader for 5s":                   "",
		"/srv/d1 is not mounted. Mount the disk, and restart.": "/srv/d1 is not mounted",
		"panic: oops\n\ngoroutine 1 [running]:":                "panic: oops",
		strings.Repeat("x", causeMax) + ": timeout":            "timeout",
		strings.Repeat("x", causeMax+1):                        "",
	} {
		if got := ShortCause(cause); got != want {
			t.Errorf("%q: got %q, want %q", cause, got, want)
		}
	}
}
