package stopcheck

import (
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/control/takeover"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// pair returns a cluster whose two copysets have current replicas on m1 and m2.
func pair() *Cluster {
	both := map[int]condition{1: works, 2: works}
	m := &model{away: map[string]string{}, chunkservers: both, copysets: []modelCopyset{{voters: both, leader: 1}, {voters: both, leader: 1}}}
	c := m.cluster()
	for _, s := range c.Copysets {
		s.Record.Pair = &placement.PairRecord{Record: takeover.Record{Current: []layout.PeerID{1, 2}}}
	}
	return c
}

// takeOver lets m1 continue alone, a second later for each further copyset. role is that of the replicas on m2.
func takeOver(c *Cluster, role placement.Role) {
	for i, s := range c.Copysets {
		s.Record.Pair = &placement.PairRecord{Record: takeover.Record{Current: []layout.PeerID{1}}, OneCopyUnixMs: now.UnixMilli() + int64(i)*1000}
		s.Record.Peers[1].Role = role
		s.Leader.Members[1].Role = role
	}
}

func TestPair(t *testing.T) {
	const since = "2 copysets (1, 2) would stop serving I/O, because there has been one copy since 1970-01-12T13:46:40Z, and "
	for name, tc := range map[string]struct {
		change func(*Cluster)
		// m1 and m2 are parts of the only reason against stopping each, or empty if there is none.
		m1, m2  string
		catchUp bool
	}{
		"both are current": {change: func(*Cluster) {}},
		"m2 is down": {change: func(c *Cluster) {
			takeOver(c, placement.Learner)
			c.Chunkservers[2] = daemon("chunkserver", 2, down)
		}, m1: since + "chunkserver 2 on m2 is not working"},
		"m2 is in maintenance": {change: func(c *Cluster) {
			takeOver(c, placement.Learner)
			c.Away["m2"] = "in maintenance"
		}, m1: since + "m2 is in maintenance"},
		"m2 catches up":       {func(c *Cluster) { takeOver(c, placement.Learner) }, since + "the replica on chunkserver 2 is catching up", "", true},
		"m2 is not confirmed": {func(c *Cluster) { takeOver(c, placement.Voter) }, since + "the replica on chunkserver 2 is catching up", "", true},
		"m2 is silent":        {change: func(c *Cluster) { c.Chunkservers[2] = daemon("chunkserver", 2, stale) }, m1: "has not reported just now"},
		"after a restore": {func(c *Cluster) {
			c.Copysets[0].Record.Pair = &placement.PairRecord{}
		}, "chunkserver 2 is catching up", "chunkserver 1 is catching up", true},
		"m1 is down, and m2 is outdated": {change: func(c *Cluster) {
			takeOver(c, placement.Learner)
			c.Chunkservers[1] = daemon("chunkserver", 1, down)
		}, m1: since + "the replica on chunkserver 2 is not current, and the other one is not working", m2: "chunkserver 1 on m1 is not working"},
		"m2 was removed": {change: func(c *Cluster) {
			takeOver(c, placement.Learner)
			for _, s := range c.Copysets {
				s.Record.Peers = s.Record.Peers[:1]
			}
		}, m1: since + "there is no second replica"},
		"two histories": {change: func(c *Cluster) { c.Copysets[0].Reports[2].OtherHistory = true }, m1: "two histories", m2: "two histories"},
	} {
		c := pair()
		tc.change(c)
		for _, s := range c.Copysets {
			s.Classify(2, func() placement.PairState { return placement.PairState{} })
		}
		for machine, want := range map[string]string{"m1": tc.m1, "m2": tc.m2} {
			got := Check(c, []string{machine}, Options{})
			if want == "" && len(got) == 0 {
				continue
			}
			if want == "" || len(got) != 1 || !strings.Contains(got[0].Text, want) || got[0].CatchUp != tc.catchUp || got[0].Inherent {
				t.Errorf("%s: stop %s: %v, want %q", name, machine, got, want)
			}
		}
	}
	if got := Check(pair(), []string{"m1", "m2"}, Options{}); !slices.ContainsFunc(got, func(r Reason) bool { return r.Inherent }) {
		t.Errorf("stop both: %v", got)
	}
}
