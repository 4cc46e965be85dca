package placement

import (
	"testing"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestNoLeadersForReturningDisk: chunkserver 2 leads all three copysets, and chunkserver 1 is a learner in the last one.
func TestNoLeadersForReturningDisk(t *testing.T) {
	for _, tc := range []struct {
		name     string
		op       *Operation
		draining bool
		moves    bool
	}{
		{name: "return after a takeover"},
		{name: "new replica", op: &Operation{NewPeer: 1, NewChunkserver: 1}, moves: true},
		{name: "draining leader", draining: true, moves: true},
	} {
		c := maintained(2, 2, 2)
		c.Servers[1].Maintenance = false
		c.Servers[2].Draining = tc.draining
		for id := layout.CopysetID(2); id <= 3; id++ {
			s := maintained(2, 2, 2).Copysets[0]
			s.Record.ID = id
			c.Copysets = append(c.Copysets, s)
		}
		last := c.Copysets[2]
		last.Record.Pair = &PairRecord{}
		last.Record.Op = tc.op
		last.Record.Peers[0].Role = Learner
		last.Leader.Members[0].Role = Learner

		if m, ok := BalanceLeaders(c, func(layout.CopysetID) bool { return false }); ok != tc.moves {
			t.Errorf("%s: the move is %+v", tc.name, m)
		}
	}
}
