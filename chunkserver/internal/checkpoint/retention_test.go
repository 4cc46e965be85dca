package checkpoint

import "testing"

func TestAffordable(t *testing.T) {
	const mib = 1 << 20
	small := Backlog[string]{Peer: "s", Entries: 256, Bytes: mib, Span: 8 * mib, Alternative: 100 * mib}
	large := Backlog[string]{Peer: "l", Entries: 50, Bytes: 50 * mib, Span: 2 * mib, Alternative: 100 * mib}
	tiny := Backlog[string]{Peer: "t", Entries: 2000, Bytes: 2000, Span: mib, Alternative: 100 * mib}
	rewritten := Backlog[string]{Peer: "r", Entries: 512, Bytes: 2 * mib, Span: 2 * mib, Alternative: mib}
	for _, c := range []struct {
		why        string
		most, free int64
		want       string
	}{
		{"a raft snapshot is cheaper for one", 16 * mib, 1000 * mib, "tsl"},
		{"the largest one gives up the free space first", 16 * mib, 100 * mib, "ts"},
		{"short entries take memory too", 8 * mib, 1000 * mib, "t"},
		{"the log is too long", 7 * mib, 1000 * mib, "l"},
		{"the disk is full", 16 * mib, -mib, ""},
	} {
		retain, giveUp := Affordable([]Backlog[string]{large, small, rewritten, tiny}, c.most, c.free)
		got := ""
		for _, b := range retain {
			got += b.Peer
		}
		if got != c.want || len(retain)+len(giveUp) != 4 {
			t.Errorf("%s: retained %q, want %q; gave up %d", c.why, got, c.want, len(giveUp))
		}
	}
}
