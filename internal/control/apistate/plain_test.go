package apistate

import (
	"strings"
	"testing"
)

func TestInternal(t *testing.T) {
	for text, want := range map[string]string{
		"Disk 3 on m2 is offline.":                                  "",
		"Drain it (ashlar chunkserver scrub 3).":                    "",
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
		"copyset 3 has had no leader for 5s":                   "copyset 3 has had no leader for 5s",
		"worker 1: /mnt/etcd-backups is missing":               "worker 1: /mnt/etcd-backups is missing",
		"chunkserver 2: open /srv/raft/d1: permission denied":  "open /srv/raft/d1: permission denied",
		"bucket etcd does not exist":                           "bucket etcd does not exist",
		"/srv/d1 is not mounted. Mount the disk, and restart.": "/srv/d1 is not mounted",
		"panic: oops\n\ngoroutine 1 [running]:":                "panic: oops",
		strings.Repeat("x", causeMax) + ": timeout":            "timeout",
		strings.Repeat("x", causeMax+1):                        "…" + strings.Repeat("x", causeMax),
	} {
		if got := ShortCause(cause); got != want {
			t.Errorf("%q: got %q, want %q", cause, got, want)
		}
	}
}

func TestDiskCause(t *testing.T) {
	for diskError, want := range map[string]string{
		"": "",
		"multiraft: the raft log failed: groupcommit: raftlog: failed: write 01.log: durable write /srv/etcd/01.log: input/output error": "input/output error",
		"the disk has not responded for 30s": "the disk has not responded for 30s",
	} {
		if got := DiskCause(diskError); got != want {
			t.Errorf("%q: got %q, want %q", diskError, got, want)
		}
	}
}
