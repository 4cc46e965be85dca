package topology

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/placement"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// TestDifferenceThatStays: replicas that differ at one place after the other are one alarm, which does not end while some have a
// later digest than others. It ends when a later comparison finds them equal, or when one of them is replaced.
func TestDifferenceThatStays(t *testing.T) {
	core, lines := observer.New(zap.ErrorLevel)
	all := newCopysets(&Topology{o: Options{Log: zap.New(core)}, w: metastore.NewWriter(nil, func() {})})
	c := &copyset{}
	members := func(ids ...layout.PeerID) {
		c.rec = &placement.Copyset{ID: 1}
		for _, id := range ids {
			c.rec.Peers = append(c.rec.Peers, placement.Peer{ID: id, Role: placement.Voter})
		}
		all.compare(c)
	}
	report := func(peer layout.PeerID, index uint64, sum byte) {
		c.digests.Add(placement.Digest{Peer: peer, Index: index, Sum: [16]byte{sum}})
		all.compare(c)
	}
	expect := func(when string, differ bool, alarms int) {
		t.Helper()
		if c.digests.Verdict.Differ != differ || lines.Len() != alarms || int(all.Differences()) != alarms {
			t.Errorf("%s: differ %v, %d alarms, %d counted, want %v, %d", when, c.digests.Verdict.Differ, lines.Len(), all.Differences(), differ, alarms)
		}
	}
	members(1, 2, 3) // the third is down
	for index := uint64(10); index < 15; index++ {
		report(1, index, 'A')
		expect("one is ahead", index > 10, min(int(index-10), 1))
		report(2, index, 'B')
		expect("both are there", true, 1)
	}
	report(1, 20, 'A')
	report(2, 20, 'A')
	expect("equal", false, 1)
	report(1, 30, 'A')
	report(2, 30, 'B')
	expect("again", true, 2)
	members(1, 3, 4)
	expect("replaced", false, 2)
}
